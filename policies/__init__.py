"""Read policy files, compile them once, and judge intents with a pure function. Nothing here knows about Kafka.

A policy is a folder of YAML or JSON files. `snapshot.load` validates the files and returns a *bundle*,
`snapshot.compile` compiles the bundle, and `CompiledPolicy.judge` then decides about each intent. Start with the
example in `snapshot/compile.py`. `docs/guides/policies.md` describes the files for the people who write them.

These packages make the decisions:

- `parsing` and `documents`: the values in policy files, and the files as typed models.
- `snapshot`: load, check and compile a whole folder.
- `rules`: facts, matching and constraints.
- `calls`: what the arguments of a tool call would do.
- `output`: find secrets and personal data in the output of a job.
- `people`: who must approve a request, and by when.
- `trust`: autonomy levels and audit samples.
- `workflows`: jobs that consist of several steps.

These packages help people to write policies:

- `drafting`: write a first policy from a list of tools.
- `authoring`: explain a decision, run test cases, and edit policy files.
- `changes`: describe the differences between two policies.
- `suggestions`: propose changes from what reviewers have approved and denied.
"""
