"""Share the agents between several instances of the agent API, so that each instance indexes only some of them.

Start with `placement.py`, which decides which partitions an instance indexes, and which instance answers a call.
`forwarding.py` passes a call on to that instance. `peers.py` makes sure that the other side is an agent API.
"""
