# What no rule matches waits for a person.
default: require_approval
