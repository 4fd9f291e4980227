"""Prometheus metrics, OpenTelemetry traces and log lines about jobs. See docs/operations/monitoring.md.

They are computed from the log, in a thread of the projector, so the processors' steps stay pure and fast.

- `reader.py` reads the log and connects the other modules. Start reading there.
- `order.py` orders the events of different topics, so that each event follows its cause.
- `jobs.py` follows each open job through its stages, and `store.py` keeps the open jobs across restarts.
- `meters.py` counts the metrics, and `traces.py` exports a trace for each finished job.
"""
