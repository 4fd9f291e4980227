rules:
  - id: deletes-and-unknown-targets
    match: { topics: ["job.claude.bash", "job.plain.named"], risk_tags: [delete, unknown_target, secrets] }
    decision: deny
