"""Random policies, jobs, texts, traffic and workflows. Each comes from a seed, so that a failure repeats."""
