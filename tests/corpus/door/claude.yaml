rules:
  - id: ask-before-writing
    match: { topics: ["job.claude.write"] }
    decision: require_approval
    reason: "Files under 100 lines need a person"
    editable: [content]
  - id: other-tools
    match: { topics: ["job.claude.*", "job.hooked.*"] }
    decision: allow
