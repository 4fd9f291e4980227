rules:
  - id: large-refunds
    match: { topics: ["job.own.refund", "job.remote.refund", "job.checked.refund"], amount_usd_above: 500 }
    decision: require_approval
    editable: [amount]
  - id: limited-refunds
    match: { topics: ["job.checked.refund"] }
    decision: allow_with_constraints
    constraints: { max_amount_usd: 100 }
  - id: other-calls
    match: { topics: ["job.own.*", "job.remote.*", "job.checked.*"] }
    decision: allow
