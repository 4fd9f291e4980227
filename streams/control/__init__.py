"""The control state: the active policy, pauses, stops, revocations and enrolled hosts.

Operators write commands to `control.commands` and policies to `policy.snapshots`. Each process *folds* these topics: it
starts with an empty state and applies the records one by one, so all processes reach the same state.

Start with `state.py`, which defines the state, and `fold.py`, which applies one record. `reader.py` reads the topics in
the background and makes sure that the state is current. `checkpoint.py` saves the state for the next start. Most other
modules hold the rules for one kind of command.
"""
