"""Keep one agent's records from delaying or crashing a step that all agents share.

This is a shell around the pure steps. Start at `step.py`. `docs/operations/isolation.md` describes what users see.
"""
