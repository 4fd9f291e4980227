"""What every runner of a job does with a grant: check it, and report how the job ended.

A *grant* is the gate's signed permission to run one job once. Workers use this package, and so does the agent API,
which takes grants for agents that run their jobs themselves. Both therefore accept and refuse the same grants.

- `decision` decides whether a grant starts, waits, lapses or is refused.
- `authority` checks who signed a grant and whether it was revoked. `control` reads the operators' commands.
- `outcomes` describes how a job ended, and `records` builds the Kafka records that report it.
"""
