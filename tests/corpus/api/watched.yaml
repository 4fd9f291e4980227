mode: observe
observed_topics: ["job.watched.*"]
rules:
  - id: recorded-tool
    match: { topics: ["job.watched.recorded"] }
    decision: allow
  - id: watched-tools
    match: { topics: ["job.watched.*"] }
    decision: deny
