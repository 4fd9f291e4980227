"""Shared by agents and workers: encryption keys, answers, outcomes and strict JSON."""
