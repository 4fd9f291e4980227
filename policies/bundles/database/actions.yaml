actions:
  # The gate parses the argument and adds `read`, `database_write`, `delete`, `secrets` or `unknown`: docs/guides/commands-and-targets.md.
  - topics: [job.postgres.execute_sql, job.postgres.query]  # yours: job.SERVER.TOOL
    effects:
      sql: { kind: sql, dialect: postgres }  # yours: the argument's name, and your database
    title: "Run {sql}"
    failures_count: false  # a query with a typo is no error of the agent

  - topics: [job.postgres.list_schemas, job.postgres.list_objects, job.postgres.get_object_details]
    risk_tags: [read]

  - topics: ["job.postgres.*"]
    run_by: agent
