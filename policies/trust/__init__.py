"""How far an agent is trusted: when its autonomy level rises or falls, and which of its jobs people audit.

- `autonomy` changes an agent's level according to the results of its jobs. Start here.
- `level_distance` computes how far an agent is from its next promotion or demotion.
- `sampling` chooses finished jobs for an audit.
- `statistics` has the confidence bounds and tests for error rates.
"""
