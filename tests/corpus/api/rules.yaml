rules:
  - id: never-delete
    match: { topics: ["job.*.delete"] }
    decision: deny
    reason: "Orders older than 30 days stay"
  - id: ask-before-paying
    match: { topics: ["job.*.pay"] }
    decision: require_approval
    reason: "Payments above 100 USD need a person"
    editable: [amount]
  - id: small-exports
    match: { topics: ["job.*.export"] }
    decision: allow_with_constraints
    constraints: { max_affected_rows: 10, max_output_bytes: 100 }
  - id: pass-reads
    match: { topics: ["job.*.read", "job.*.list"] }
    decision: allow
