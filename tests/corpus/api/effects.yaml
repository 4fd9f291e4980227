rules:
  - id: deletes-and-unknown-targets
    match: { topics: ["job.coding.bash", "job.coding.edit", "job.plain.named"], risk_tags: [delete, unknown_target, secrets, unreviewed_output, gate_settings] }
    decision: deny
