"""Commands for people who decide: requests, verdicts, reviewers and autonomy levels."""
