"""The index from which the web UI reads lists and statistics: a SQLite file built from the journals in Kafka.

ClickHouse does not serve these lists, because it may be down or busy with long queries.
"""
