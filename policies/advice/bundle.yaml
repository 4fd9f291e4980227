# What holds for the whole folder. It was made with
#   {{ command }}
# Lines with `yours:` are examples: replace them with your own topics, agents and people.
# docs/reference/policy-keys.md explains every key.
version: v1

# Actions that no rule matches wait for approval, because a topic that nobody thought of is not necessarily harmless.
default: require_approval

# To start without stopping anything, remove the # below and publish. Everything runs then, and each decision records
# what would have been held. `sluicegate policy impact --since 7d` counts these.
# mode: observe
