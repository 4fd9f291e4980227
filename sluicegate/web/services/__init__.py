"""Connects the web UI to Kafka, keys and policies."""
