"""The index from which the web UI reads lists and statistics: a SQLite file built from the journals in Kafka.

ClickHouse does not serve these lists; `docs/concepts/decisions.md` says why. A tenant with more jobs than one process
can read turns `web_indexes_jobs` off, and the index then has only requests, autonomy levels and permits.

Start with `store.py`, which defines the `Index` and a `Projection`: some tables, and the functions that fill them from
events. `projections.py` lists all projections. The main one is in `jobs.py`, and `search.py` queries it.
`services/index_feed.py` feeds the index from Kafka, and `retention.py` deletes old rows.
"""
