"""The desk: a pure step that manages every approval request of a tenant, from its arrival to its resolution.

Start with `step.py`, which has the table of handlers, and then follow a verdict:

- `verdicts.py` counts a verdict, after `verdict_checks.py` and `eligibility.py` have checked it and its reviewer.
- `resolve.py` opens, escalates and ends requests. `state.py` has the stored entries.
- `handling.py` has reviewers' other actions, such as claiming a request. `duty.py` has breaks and delegations.
- `second_review.py` samples approvals for another reviewer.
- `logins.py` and `tickets.py` handle OIDC logins and ticket systems.
- `permit_commands.py` checks commands about permits, and `cross_agent.py` tells the gate about other agents' jobs.
"""
