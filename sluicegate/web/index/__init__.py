"""The index from which the web UI reads lists and figures: a SQLite file that is made from the journals in Kafka.

ClickHouse does not serve these lists, because it may be down or busy with long queries.
"""
