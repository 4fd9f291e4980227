"""Benchmarks: what each part costs, as a ratio to a baseline measured in the same run."""
