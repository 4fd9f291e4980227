mode: observe
observed_topics: ["job.watched.*"]
rules:
  - id: watched-tools
    match: { topics: ["job.watched.*"] }
    decision: deny
