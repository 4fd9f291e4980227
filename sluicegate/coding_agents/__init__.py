"""One package for each program whose tool calls Sluicegate gates from outside, such as a coding agent.

`common` has what these packages share, and explains how to add one. `registry` lists them, `endpoints` adds their hooks
to the agent API, and `trace_files` reads their past conversations. The adapters for agent frameworks, which run inside
the agent's own process, are in `sluicegate.adapters`.
"""
