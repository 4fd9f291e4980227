"""What the four pure steps (gate, desk, outputs and workflows) have in common.

Start with `context.py`, which runs one input record against the state of its key. `control.py` gives a step the active
policy, the operators' commands and the keys. `requests.py` sends approval requests to the desk, and `replies.py` tells
a workflow run about its jobs.
"""
