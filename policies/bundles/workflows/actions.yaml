# What each topic is. The actions of workflows are judged like those of any agent.
version: v1
actions:
  # Money that has been paid is hard to get back.
  - topics: ["job.refund.pay", "job.transfer.send"]
    risk_tags: [money, write]
    category: financial_actions
    facts: { amount_usd: amount_usd }
    retry: ask
    reversible: false

  - topics: ["job.release.deploy", "job.release.roll-back"]
    risk_tags: [prod, write]
    category: security_actions
    pool: deploy        # only workers with the deployment keys
    retry: ask
    reversible: true

  - topics: ["job.records.delete"]
    title: "Delete {ids.#} records"
    risk_tags: [delete, write]
    category: security_actions
    retry: ask
    reversible: false

  - topics: ["job.mail.send", "job.report.publish"]
    risk_tags: [outbound, write]
    audience: customer
    outbound: [subject, text]    # reviewed before it is sent, in a workflow as for an agent
    retry: ask          # nobody wants the same letter twice
    reversible: false

  # Looking up, testing and drafting change nothing.
  - topics: ["job.*.look-up", "job.*.test", "job.*.draft", "job.*.check"]
    risk_tags: [read]
    audience: agent     # a model works on with it, so it keeps addresses and accounts
    retry: safe
    reversible: true

  # These entries only say how people see a job named. Braces hold paths in the payload.
  - topics: ["job.refund.pay"]
    title: "Refund order {order}"
  - topics: ["job.transfer.send"]
    title: "Transfer money to {account}"
  - topics: ["job.release.deploy"]
    title: "Deploy version {version}"
  - topics: ["job.release.roll-back"]
    title: "Roll back version {version}"
  - topics: ["job.mail.send"]
    title: "Send a mail to {to}"
  - topics: ["job.report.publish"]
    title: "Publish the report {text}"
