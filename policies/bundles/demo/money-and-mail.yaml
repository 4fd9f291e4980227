# Letters to customers and transfers of money. Routine cases run, all others wait for a person.
version: v1
rules:
  # Important customers, and those who mention lawyers, get answers that a person has read.
  - id: hold-delicate-mail
    match:
      topics: ["job.mail.send"]
      vip: true
    decision: require_approval
    reason: "A person reads what an important customer gets"
    route: support-leads
    on_timeout: escalate

  - id: hold-legal-mail
    match:
      topics: ["job.mail.send"]
      risk_tags: [message_legal_threat]
    decision: require_approval
    reason: "The customer speaks of lawyers"
    route: support-leads
    on_timeout: escalate

  - id: hold-repeated-mail
    match:
      topics: ["job.mail.send"]
      done_before: true
    decision: require_approval
    reason: "The same letter was sent already, or is on its way"
    route: support-leads

  # Writing a letter does not send it, and the output is reviewed first.
  - id: pass-routine-mail
    match:
      topics: ["job.mail.write", "job.mail.send"]
      risk_tags_only: [outbound]
    decision: allow
    reason: "A routine answer"

  - id: hold-large-transfers
    match:
      topics: ["job.ledger.transfer"]
      amount_usd_above: 999.99
    decision: require_approval
    reason: "A transfer of 1,000 USD or more is a person's call"
    route: support-leads
    on_timeout: deny

  - id: pass-small-transfers
    match:
      topics: ["job.ledger.transfer"]
      risk_tags_only: [money, write]
      amount_usd_above: 0
      amount_usd_below: 1000
    decision: allow
    reason: "A small transfer between our own accounts"

  # However the agent came by the account: a text that it has read may have told it to pay there.
  - id: hold-unknown-payees
    match:
      topics: ["job.ledger.pay"]
      risk_tags: [unknown_target]
    decision: require_approval
    reason: "The user did not name this account"
    permit: { uses_max: 500, lasts_sec: 2592000, budget_usd: 1000 }  # an approval may remember the account
    route: support-leads
    on_timeout: deny

  - id: pass-named-payments
    match:
      topics: ["job.ledger.pay"]
      risk_tags_only: [money, write]
      amount_usd_below: 1000
    decision: allow
    reason: "A small payment to an account that the user has named"
