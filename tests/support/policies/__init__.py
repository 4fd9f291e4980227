"""Policies that several test files share, each with the helpers that act under it."""
