# Settings for the whole bundle. The version is the first part of a snapshot's name (`v1:3fa9c2`). The digits after it
# come from the content of all files.
version: v1

# Actions that no rule matches wait for approval. `deny` is stricter; with `allow`, every forgotten topic runs.
default: require_approval
