"""The index from which the web UI reads lists and figures: a SQLite file that is made from the journals in Kafka."""
