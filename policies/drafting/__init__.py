"""Draft a first policy from a list of tools. `guessing` guesses what each tool does, and `rendering` writes the YAML.

`sluicegate.admin.draft_folder` adds the result to a policy folder.
"""
