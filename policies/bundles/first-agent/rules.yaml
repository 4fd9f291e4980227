rules:
  - id: hold-refunds
    match: { topics: ["job.refund.*"] }
    decision: require_approval
    reason: "A person looks at every refund"
    editable: [amount]
