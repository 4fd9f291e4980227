"""Run a small step on both stream engines, and inject faults into them."""
