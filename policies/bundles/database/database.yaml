# The first rule that matches decides.
rules:
  - id: passwords
    match: { topics: ["job.postgres.*"], risk_tags: [secrets] }
    decision: deny
    reason: "The database's own passwords are not for agents"

  - id: may-lose-data  # DROP, TRUNCATE, DELETE, and an UPDATE of all rows
    match: { topics: ["job.postgres.*"], risk_tags: [delete] }
    decision: require_approval
    approvals: 2
    reason: "It deletes or overwrites what may not come back"

  - id: unknown  # it could hide a DROP, so it needs as many people
    match: { topics: ["job.postgres.*"], risk_tags: [unknown] }
    decision: require_approval
    approvals: 2
    reason: "The gate cannot tell what it does"

  - id: changes
    match: { topics: ["job.postgres.*"], risk_tags: [database_write] }
    decision: require_approval
    editable: [sql]  # a reviewer may add a condition; the gate then reads it again
    reason: "It changes the database"

  - id: queries
    match:
      topics: [job.postgres.execute_sql, job.postgres.query, job.postgres.list_schemas, job.postgres.list_objects,
               job.postgres.get_object_details]
      risk_tags_only: [read]
    decision: allow
