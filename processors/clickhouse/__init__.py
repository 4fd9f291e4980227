"""Copy the event log into ClickHouse, and answer auditors' SQL queries from that copy.

Kafka holds the authoritative log. ClickHouse is only a copy, and can be rebuilt from the log. It is either a server of
your own or the *embedded* ClickHouse, which runs as a child process. See docs/operations/clickhouse.md and
docs/guides/auditing.md.

Copying the log:

- `projector.py` reads Kafka and writes batches of rows. Start reading there.
- `projection.py` turns a record into rows, whose columns `tables.py` derives from the event classes.
- `ddl.py` creates the tables, and the views of `views.py`, `job_views.py` and `permission_views.py`.
- `job_table.py` defines the table behind the view `jobs`, and `job_updates.py` keeps that table up to date.
- `store.py` is the connection to ClickHouse.
- `share.py` divides the partitions among projectors, and `fence.py` stops a former owner from writing.

Answering queries:

- `service.py` is the HTTP server that checks tokens, and `answers.py` handles its requests.
- `query.py` checks an auditor's SQL, and `http.py` passes on the requests of ClickHouse's own clients.

Running it:

- `process.py` connects these parts, and `on_demand.py` starts them only when they are needed.
- `embedded.py` and `embedded_listener.py` run the embedded ClickHouse. `server_plan.py` sets up a server instead.
"""
