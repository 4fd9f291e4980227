# What a topic is. An agent can add risk tags to its own intents, but not remove any of these. Every entry that matches
# a topic adds its tags. For all other keys the first matching entry applies. Topics without an entry wait for approval.
version: v1
actions:
#: if irreversible
  - topics: ["job.*.delete", "job.*.purge"]       # yours: everything that deletes data
    risk_tags: [delete, write]
    category: security_actions
    retry: ask          # if a worker is lost, it may have done half of it, so a person is asked before a retry
    reversible: false

  - topics: ["job.deploy.*", "job.migrate.*"]     # yours: everything that changes production
    title: "Change {service} to {version}"        # yours: what people see; braces hold paths in the payload
    stakes: [environment]
    risk_tags: [prod, write]
    category: security_actions
    retry: ask

  - topics: ["job.*.pay", "job.*.refund"]         # yours: everything that moves money
    risk_tags: [money, write]
    category: financial_actions
    facts:
      amount_usd: amount_usd      # yours: the path of the amount in the payload, such as `order.total_usd`
    retry: ask
    reversible: false

  - topics: ["job.*.send", "job.*.bulk-update"]   # yours: everything that reaches many people at once
    risk_tags: [many, write]
    retry: ask
    reversible: false

#: endif
  - topics: ["job.*.update", "job.*.create"]      # yours: everyday changes that can be undone
    risk_tags: [write]
    retry: ask
    reversible: true
#: if sensitive
    # audience: internal          # who reads the output. The default is customers, for whom most is removed
#: endif

  - topics: ["job.*.read", "job.*.list"]          # yours: everything that only reads
    risk_tags: [read]
    retry: safe         # reading twice does no harm
    reversible: true
    audience: agent     # a model reads it, and keeps the addresses and accounts that its next call needs
