version: v1
actions:
  - topics: ["job.*.delete", "job.*.purge"]
    risk_tags: [delete, write]
    category: security_actions
    retry: ask
    reversible: false

  - topics: ["job.vault.*"]
    risk_tags: [secrets]
    category: security_actions
    retry: ask

  - topics: ["job.deploy.*"]
    title: "Deploy {service} {version}"
    stakes: [environment]
    risk_tags: [prod, write]
    category: security_actions
    retry: ask

  - topics: ["job.*.update", "job.*.create"]
    risk_tags: [write]
    retry: ask
    facts:
      affected_users: change.affected_users
    retry_identity: ["change.id"]
    target: change.record

  - topics: ["job.*.read", "job.*.list", "job.*.search"]
    risk_tags: [read]
    audience: agent     # the model works on with what it reads, so it keeps addresses and accounts
    retry: safe
    reversible: true

  # These entries only say how people see a job named. Braces hold paths in the payload.
  - topics: ["job.*.update"]
    title: "Update {change.record}"
  - topics: ["job.*.create"]
    title: "Create {change.record}"
