"""The commands for approval requests, permits, reviewers and autonomy levels. Start with `approvals.py`."""
