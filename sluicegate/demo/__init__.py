"""The code of `sluicegate demo`: scripted agents, reviewers and workers on a real Kafka.

- `story.py` lists the demo's chapters, and plays them. Each scene is a function in one of the other modules.
- `playground.py` is `sluicegate demo --play`, in which you decide the requests yourself.
- `tenant.py` starts the temporary Sluicegate for both.
"""
