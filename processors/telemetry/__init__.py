"""Metrics, traces and log lines about jobs. They are made from the log, so steps stay pure and fast."""
