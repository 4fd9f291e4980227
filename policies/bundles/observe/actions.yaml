version: v1
actions:
  - topics: ["job.*.delete", "job.*.purge"]
    title: "Delete the data of {selection.people} people"
    risk_tags: [delete, write]
    category: security_actions
    retry: ask
    reversible: false
    facts:
      affected_users: selection.people

  - topics: ["job.mail.send"]
    title: "Send mail {mail.message_id} to {mail.to.#} recipients"
    risk_tags: [write, outbound]
    audience: customer
    outbound: [mail.subject, mail.text]
    retry: ask
    reversible: false
    facts:
      recipients: "mail.to.#"
    retry_identity: ["mail.message_id"]

  - topics: ["job.release.*"]
    risk_tags: [prod, write]
    category: security_actions
    retry: ask

  - topics: ["job.*.read", "job.*.list"]
    risk_tags: [read]
    audience: agent     # the model works on with what it reads, so it keeps addresses and accounts
    retry: safe
    reversible: true
