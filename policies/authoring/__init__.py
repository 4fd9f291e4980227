"""Tools for the people who write policies. The `sluicegate policy` commands and the web UI use them.

- Understand a policy: `explain` shows how each rule treats an intent, and is a good place to start. `request` previews
  the approval request, and `listing` lists all rules.
- Test a policy: `cases` runs test cases.
- Write policy files: `advice` creates a first folder, `edits` changes files without losing their comments, and `export`
  turns a published policy back into files.
- Schemas: `editor_schema` describes policy files to editors, and `foreign_schema` converts the JSON Schema of a tool.
"""
