version: v1
actions:
  # One entry for all topics that pay, so that time windows add up over all of them. A batch needs its total here: facts
  # cannot add up a list.
  - topics: ["job.finance.pay", "job.finance.pay.*", "job.finance.transfer"]
    title: "Pay invoice {payment.invoice_id} to {payment.payee_id}"
    risk_tags: [write, money]
    category: financial_actions
    pool: payments
    retry: ask
    reversible: false
    facts:
      amount_usd: payment.amount_usd
      payee_known: payment.payee_known
      payees: "payment.payees.#"
    retry_identity: ["payment.invoice_id"]
    target: payment.payee_id

  # Someone who changes where money goes needs no payment.
  - topics: ["job.finance.payee.*"]
    risk_tags: [write, payee-change]
    category: security_actions
    pool: payments
    retry: ask
    reversible: true
    retry_identity: ["payee.id"]
    target: payee.id

  - topics: ["job.finance.*.read", "job.finance.*.list"]
    risk_tags: [read]
    audience: agent     # the model works on with what it reads, so it keeps addresses and accounts
    retry: safe
    reversible: true

  # These entries only say how people see a job named. Braces hold paths in the payload.
  - topics: ["job.finance.payee.update"]
    title: "Change the payee {payee.id}"
