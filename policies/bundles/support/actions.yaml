# What a topic is. An agent can add risk tags, but not remove any of these. All matching entries add their tags and
# facts; for all other keys the first matching entry applies.
version: v1
actions:
  # One entry for all refund topics, so that `amount_usd_24h` adds up over all of them.
  - topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
    title: "Refund order {order.id} to {customer.id}"
    risk_tags: [write, money]
    category: financial_actions     # decides the queue of requests; see `routing` in the reviewers' contract
    pool: payments
    retry: ask                      # a refund may have been paid before its worker was lost
    reversible: false
    facts:                          # name: path in the payload
      amount_usd: refund.amount_usd
    lookup:                         # name: type; a function in the pool's worker reads these from your order system
      order_age_days: number
      prior_refunds: number
      exceeds_order: boolean
    retry_identity: ["order.id"]    # another job for the same order does the same: see `retry_count`, `done_before`
    target: customer.id

  - topics: ["job.support.reply", "job.support.reply.*"]
    title: "Reply to ticket {ticket.id}"
    risk_tags: [write, outbound]
    audience: customer
    retry: ask                      # nobody wants the same letter twice
    reversible: false
    outbound: [message.subject, message.text]    # reviewed before the reply is sent
    facts:
      recipients: "message.to.#"    # `#` counts the entries of a list
      # The agent states these two. If a worker can read your customer records, move them under `lookup`.
      important_customer: customer.important
      legal_matter: message.legal_matter
    retry_identity: ["ticket.id", message]    # another text is another answer
    target: ticket.id

  - topics: ["job.support.read", "job.support.*.read", "job.support.*.list", "job.support.analyze-refund"]
    risk_tags: [read]
    audience: agent     # the model works on with what it reads, so it keeps addresses and accounts
    retry: safe
    reversible: true
