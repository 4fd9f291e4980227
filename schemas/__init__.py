"""Shared data types: Avro schemas, event classes, envelope, ids, codec and errors."""
