"""The simulation of the whole system by seed. CONTRIBUTING.md describes it; start reading at `run`."""
