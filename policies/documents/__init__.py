"""The files of a policy folder, as pydantic models. `docs/guides/policies.md` describes the files for their authors.

Start with `models`, which has rules, actions, agents and `bundle.yaml`, and decides which model a file gets.

- `desk` and `login`: reviewers, their queues, and how they log in.
- `calls`: the arguments of tool calls, named lists, and the table of programs.
- `criteria`: when an agent's autonomy level rises or falls.
- `output`: `output-policy.yaml`.
- `workflow` and `definition`: a workflow as it is written, and as it is compiled.

The docstrings of the models and of their fields are published in `docs/reference/policy-keys.md`, and in the JSON
Schema that `sluicegate policy schema` prints. Run `make reference` after you change one.
"""
