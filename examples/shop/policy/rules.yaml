# The shop's written rules. The first rule that matches decides.
version: v1
rules:
  # ---- Production deployment and data deletion ---------------------------------------------------------------------
  - id: deploy
    match: { risk_tags_all: [prod, write] }
    decision: require_approval
    reason: A change to production needs a second person
    timeout_sec: 14400
    on_timeout: deny

  - id: delete
    match: { risk_tags: [delete] }
    decision: require_approval
    reason: Deleted data cannot be restored
    on_timeout: deny

  # ---- Customer email. Whatever these rules say, a letter with a finding waits. ------------------------------------
  - id: legal-threat
    match: { topics: [job.shop.send_mail], risk_tags: [message_legal_threat] }
    decision: require_approval
    reason: The customer has mentioned legal action
    route: legal
    editable: [subject, body]

  - id: other-recipient
    match: { topics: [job.shop.send_mail], is_own_address: false }
    decision: require_approval
    reason: The letter does not go to the customer who is logged in

  - id: vip
    match: { topics: [job.shop.send_mail], is_vip: true }
    decision: require_approval
    reason: A person reads every letter to a VIP
    editable: [subject, body]

  - id: routine-mail
    match: { topics: [job.shop.send_mail] }
    decision: allow

  # ---- Financial transactions --------------------------------------------------------------------------------------
  - id: foreign-order
    match: { topics: [job.shop.refund], is_own_order: false }
    decision: deny
    reason: The order does not belong to the customer who is logged in
    message: Customers can only get refunds for their own orders.

  - id: exceeds-order
    match: { topics: [job.shop.refund], exceeds_order: true }
    decision: require_approval
    reason: The refund is larger than what is left of the order
    editable: [amount]

  - id: old-order
    match: { topics: [job.shop.refund], order_age_days_above: 30 }
    decision: require_approval
    reason: The order is older than 30 days
    message: Refunds for orders that are older than 30 days need a colleague's approval.

  - id: frequent-refunds
    match: { topics: [job.shop.refund], prior_refunds_above: 2 }
    decision: require_approval
    reason: The customer has had three or more refunds

  - id: small-refund
    match: { topics: [job.shop.refund], amount_usd_above: 0, amount_usd_below: 100 }
    decision: allow_with_constraints
    constraints: { max_amount_usd: 100 }

  - id: large-refund
    match: { topics: [job.shop.refund] }
    decision: require_approval
    reason: The refund is not a small one
    editable: [amount]

  # ---- Reading -----------------------------------------------------------------------------------------------------
  - id: search
    match: { topics: [job.shop.search_orders] }
    decision: allow
