rules:
  - id: plain-tools
    match: { topics: ["job.plain.*"] }
    decision: allow
