# What no rule matches waits for a person.
default: require_approval
permits:
  ask_once: true  # a yes covers the same program, tool, folder or host for the rest of its conversation
