rules:
  - id: deletes-and-unknown-targets
    match: { topics: ["job.claude.bash", "job.claude.edit", "job.plain.named"], risk_tags: [delete, unknown_target, secrets, unreviewed_output] }
    decision: deny
