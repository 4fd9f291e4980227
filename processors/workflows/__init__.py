"""The workflow engine: a pure step that runs workflows, with one state per run.

Start with `step.py`, which passes inputs to a run. `effects.py` carries out what the run wants to do next, and
`state.py` stores the run. `calls.py` lets an agent's job start a run, and `returns.py` has its result reviewed.
The state machine that decides which step follows which is in `policies/workflows`.
"""
