"""Connects the parts of the page to Kafka, keys and policies; `cli/operate/web_process.py` puts them together."""
