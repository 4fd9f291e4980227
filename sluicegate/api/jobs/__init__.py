"""The Kafka side of the agent API: it submits jobs for an agent and tracks them.

Start with `agent_jobs.py`, which has the operations on one agent's jobs. `feed.py` reads a partition of the log into
the cache of `index.py`, and `copies.py` has those caches. `backend.py` wakes the calls that wait. `job.py` computes a
job's state from its records. `large_jobs.py` keeps one agent's large jobs from slowing down other agents.
"""
