"""The oversight service: it watches the review queues, raises alarms, moves requests, and starts sampling epochs.

Start with `process.py`, which has the main loop and the epochs, and then read `desk.py`. That module follows the desk's
journal with `service_levels.py`, and acts on what `alarms.py` and `rebalancing.py` find. `staff.py` says
who is available, and `queue_metrics.py` reports the queues to Prometheus.
"""
