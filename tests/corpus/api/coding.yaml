rules:
  - id: ask-before-writing
    match: { topics: ["job.coding.write"] }
    decision: require_approval
    reason: "Files under 100 lines need a person"
    editable: [content]
  - id: few-rows
    match: { topics: ["job.hooked.limited"] }
    decision: allow_with_constraints
    constraints: { max_affected_rows: 10 }
  - id: monitor-as-drafted-earlier
    match: { topics: ["job.coding.monitor"], risk_tags_only: [read, write] }
    decision: allow
  - id: other-monitors
    match: { topics: ["job.coding.monitor"] }
    decision: deny
  - id: confined-commands
    match: { topics: ["job.coding.bash"], risk_tags: [confined] }
    decision: allow_with_constraints
    constraints: { confined: true }
  - id: leaving-the-sandbox
    match: { topics: ["job.coding.bash"], risk_tags: [leaves_sandbox] }
    decision: require_approval
  - id: publishing
    match: { topics: ["job.coding.bash"], risk_tags: [publish] }
    decision: require_approval
  - id: searches-in-secrets
    match: { topics: ["job.coding.grep"], risk_tags: [secrets] }
    decision: require_approval
  - id: other-tools
    match: { topics: ["job.coding.*", "job.hooked.*"] }
    decision: allow
