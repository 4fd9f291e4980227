"""Probes: how a real call is changed into a wrong one, and the sequential tests that judge reviewers by the results."""
