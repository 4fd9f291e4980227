# Settings for the whole policy.
version: v1
default: require_approval

# The shop's own contact details may appear in any letter.
contacts: ["help@shop.example", "+1 202 555 0143"]

# The chat server signs who is logged in, and what they have written. Put its Ed25519 public key here. The example
# replaces this key with a new one at each start.
front_ends:
  chat: "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="
