"""Parse and validate the small values that policy files are made of.

Start with `fields`, which defines the field types that the models in `policies.documents` use.

- `patterns`: topic patterns such as `job.support.*`.
- `normal_forms`: the form in which rules compare paths, URLs and mail addresses.
- `json_paths`: paths into a JSON document, such as `order.lines[0].cost`.
- `titles`: templates for the title of a job.
- `hours`: weekly hours in a time zone.
- `faults`: the exceptions for a policy that is invalid or unreadable.
"""
