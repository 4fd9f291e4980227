cases:
  - name: a query runs, whatever its strings say
    intent: { topic: job.postgres.execute_sql, payload: { sql: "SELECT * FROM log WHERE line = '; DROP TABLE orders'" } }
    expect: { decision: ALLOW }
  - name: a deletion under WITH waits
    intent: { topic: job.postgres.execute_sql, payload: { sql: "WITH gone AS (DELETE FROM orders RETURNING id) SELECT 1" } }
    expect: { decision: REQUIRE_APPROVAL, rules: [database/may-lose-data] }
  - name: a second statement counts
    intent: { topic: job.postgres.query, payload: { sql: "SELECT 1; UPDATE orders SET paid = true WHERE id = 4" } }
    expect: { decision: REQUIRE_APPROVAL, rules: [database/changes] }
  - name: an unknown function waits
    intent: { topic: job.postgres.query, payload: { sql: "SELECT pg_terminate_backend(7)" } }
    expect: { decision: REQUIRE_APPROVAL, rules: [database/unknown] }
  - name: the table of passwords is not read
    intent: { topic: job.postgres.query, payload: { sql: "SELECT * FROM pg_shadow; DELETE FROM log" } }
    expect: { decision: DENY, rules: [database/passwords] }
