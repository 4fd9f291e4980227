"""One package for each program whose tool calls Sluicegate gates from outside, such as a coding agent.

The adapters for agent frameworks, which run inside the agent's own process, are in `sluicegate.adapters`.
"""
