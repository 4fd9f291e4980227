"""The part of a policy that is about people: who must approve a request, by when, and what happens if nobody does.

Start with `requests`, which gives each approval request its queue, risk tier, deadline and approvers.

- `terms` says who may decide in which queue, and `accounts` adds the people who log in with OIDC.
- `thresholds` counts verdicts until a request is approved or denied.
- `offers` lists the requests that a reviewer can take next.
- `timeout_checks` warns about rules that let a job run if nobody answers.
"""
