# The limits of routine support work. The first matching rule decides, so the most important rules come first, and rules
# that allow come before the last two, which hold the rest. Thresholds do not include the value itself: `above: 30`
# starts after 30.
#
# If a declared fact is missing from a payload, a rule that uses it stays open, and an open rule that asks for a person
# counts. So leaving out a number never helps an agent. This needs a declaration in actions.yaml: a fact that is not
# declared for a topic never matches. So use the same topics here as there, and not `refund*`, which also matches other
# topics.
version: v1
rules:
  # ---- any support work ------------------------------------------------------------------------------------------
  - id: no-deletion-from-support
    match:
      topics: ["job.support.*"]
      risk_tags: [delete, secrets]
    decision: deny
    reason: "Support neither deletes data nor handles secrets"

  # ---- refunds ---------------------------------------------------------------------------------------------------
  - id: refund-beyond-support
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      amount_usd_above: 10000
    decision: require_approval
    reason: "A refund of this size is for finance, and for two people"
    route: finance-approvers
    tier: high
    approvals: 2
    timeout_sec: 14400
    on_timeout: deny

  - id: refund-large
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      amount_usd_above: 1000
    decision: require_approval
    reason: "A refund of more than $1,000"
    route: finance-approvers
    tier: high
    timeout_sec: 14400
    on_timeout: escalate
    editable: ["refund.amount_usd", "refund.note"]   # the reviewer may lower the amount or correct the note
    constraints:
      max_amount_usd: 10000

  - id: refund-exceeds-order
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      exceeds_order: true
    decision: require_approval
    reason: "The refund is larger than what is left of the order"
    route: support-leads
    tier: high
    editable: ["refund.amount_usd", "refund.note"]

  # Whichever agent paid it: `done_before` looks at all of them, and also at refunds that are being paid now.
  - id: refund-done-before
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      done_before: true
    decision: require_approval
    reason: "This order has a refund already, or one is on its way"
    route: support-leads
    tier: high

  # The same agent asks for the same order again and again: something is wrong that another try will not fix.
  - id: refund-retry-storm
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      retry_count_above: 2
    decision: require_approval
    reason: "The same refund keeps failing"
    route: support-leads
    tier: medium

  # Many small refunds add up to a large one. Sums and counts are per agent and include the intent that is being judged.
  - id: refund-day-total
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      amount_usd_24h_above: 1000
    decision: require_approval
    reason: "This agent's refunds of 24 hours add up to more than $1,000"
    route: finance-approvers
    tier: high

  - id: refund-burst
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      count_1h_above: 30
    decision: require_approval
    reason: "More refunds in an hour than support ever makes"
    route: support-leads
    tier: medium

  - id: refund-unlike-the-usual
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      anomaly_score_above: 0.8
    decision: require_approval
    reason: "This refund is unlike what the agent usually does"
    route: support-leads
    tier: medium

  - id: refund-unsure
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      confidence_below: 0.8
    decision: require_approval
    reason: "The agent is not sure enough to pay money back"
    route: support-leads
    tier: medium

  - id: refund-often
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      prior_refunds_above: 2
    decision: require_approval
    reason: "This customer had three or more refunds this quarter"
    route: support-leads
    tier: medium

  # What runs without approval: small amounts, new orders, few earlier refunds. `above: 0` is there because a refund of
  # nothing or less is a mistake. The worker enforces the maximum amount again.
  - id: refund-routine
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
      amount_usd_above: 0
      amount_usd_below: 100
      order_age_days_below: 31
      prior_refunds_below: 3
    decision: allow_with_constraints
    reason: "A small refund of a recent order"
    constraints:
      max_amount_usd: 100
      max_runtime_sec: 60

  - id: refund-rest
    match:
      topics: ["job.support.refund", "job.support.refund.*", "job.support.process-refund"]
    decision: require_approval
    reason: "This refund is outside routine"
    route: support-leads
    tier: medium
    timeout_sec: 14400
    on_timeout: escalate
    editable: ["refund.amount_usd", "refund.note"]
    constraints:
      max_amount_usd: 1000

  # ---- answers ---------------------------------------------------------------------------------------------------
  # A reply whose text has a finding, such as a card number or a guarantee, waits whatever these rules say.
  - id: reply-to-legal-threat
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      risk_tags: [message_legal_threat]
    decision: require_approval
    reason: "The customer has mentioned legal action"
    route: legal-desk
    tier: high

  - id: reply-legal
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      legal_matter: true
    decision: require_approval
    reason: "The matter is a legal one"
    route: legal-desk
    tier: high

  - id: reply-important-customer
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      important_customer: true
    decision: require_approval
    reason: "Important customers hear from a person"
    route: support-leads
    tier: medium

  - id: reply-to-many
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      recipients_above: 1
    decision: require_approval
    reason: "An answer goes to one customer; this goes to more"
    route: support-leads
    tier: medium

  - id: reply-sent-before
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      done_before: true
    decision: require_approval
    reason: "The same answer was sent already, or is on its way"
    route: support-leads
    tier: medium

  - id: reply-unsure
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      confidence_below: 0.7
    decision: require_approval
    reason: "The agent is not sure of its answer"
    route: support-leads
    tier: low

  # An answer with other tags does more than write to a customer, so it is not routine. Tags come from actions.yaml, so
  # topics without an entry there are not routine either.
  - id: reply-routine
    match:
      topics: ["job.support.reply", "job.support.reply.*"]
      risk_tags_all: [write, outbound]
      risk_tags_only: [write, outbound]
    decision: allow_with_constraints
    reason: "A routine answer"

  # ---- looking things up -----------------------------------------------------------------------------------------
  - id: look-up
    match:
      # The topics of actions.yaml, and not `job.support.*`: agents can add tags, but cannot describe topics.
      topics: ["job.support.read", "job.support.*.read", "job.support.*.list", "job.support.analyze-refund"]
      risk_tags_only: [read]
    decision: allow
    reason: "Looking things up changes nothing"
