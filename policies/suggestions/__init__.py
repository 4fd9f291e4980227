"""Suggest changes to a policy from what people have approved and denied. Nothing here publishes a policy.

For example, if reviewers keep approving mail to one address, the suggestion is to add that address to the known
targets. A *looser* change like this one saves questions, and a *stricter* change stops jobs that people objected to.

Start with `evaluate`, whose `suggest_changes` runs the whole search.

- `history` describes past jobs and people's opinions of them.
- `candidates` finds possible changes, which `evaluate` then tries on all past jobs.
- `cases` writes test cases for a suggestion.
- `wording` describes a suggestion to people, and applies it to their files.
"""
