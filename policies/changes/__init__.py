"""Describe the differences between two policies, and mark the changes that may allow more."""
