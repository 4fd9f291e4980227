"""The command `sluicegate`. Start with `main.py`, which registers every command.

- `operate`: run the system, and manage agents, hosts and keys.
- `policy`: write, check and publish policies.
- `jobs`: submit and follow jobs and workflows.
- `approvals`: decide requests, and manage permits, reviewers and autonomy levels.
- `audit` and `log`: read, verify and archive the log.

All commands print through `output.py`. The docstring of a command's function is its --help text.
"""
