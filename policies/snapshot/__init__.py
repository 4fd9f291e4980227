"""Load a folder of policy files, check it as a whole, and compile it to one immutable snapshot.

Start with `compile`, whose example goes from YAML text to a decision.

- `load` reads the files and returns a `Bundle`. It runs the checks in `semantics`, `references`, `login`,
  `unknown_names` and `ineffective_keys`.
- `agent_parts` splits a long list of agents into parts, and `size` checks that a policy can be published.
- `compile` turns a bundle into a `CompiledPolicy`, which judges intents.
- `subject` collects the tags and facts of an intent, which are the input of a judgement.
- `reasons` works out why a call waits, and whether a permit or the agent's user can let it run.
- `workflow_files` loads workflows without the rest of their folder.
"""
