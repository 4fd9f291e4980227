# A refund from the customer's message to the payment: an agent assesses it, a person decides unusual cases, then it is
# paid. The gate judges every action here like any other. `sluicegate workflow simulate --draw` draws the workflow.
version: v1
name: refund
trigger: support.refund.wanted
steps:
  assess:
    type: action
    topic: job.support.assess
    timeout_sec: 60

  weigh:
    type: condition
    depends_on: [assess]
    branches:
      routine:
        when: "result.total_usd < 100 and result.prior_refunds < 3"
        next: pay
      unusual:
        when: "result.total_usd >= 100 or result.prior_refunds >= 3"
        next: second-opinion

  # Asked together with the payment: one request has this reason and those of the gate's own rules.
  second-opinion:
    type: approval
    reason: "More than a routine refund"
    timeout_sec: 14400
    on_timeout: escalate

  pay:
    type: action
    topic: job.support.refund
    depends_on: [weigh]
    allow_direct: true      # agents may pay routine refunds themselves; support-routine.yaml holds the others
    input:
      order: trigger.order
    constraints:
      max_amount_usd: 2000
