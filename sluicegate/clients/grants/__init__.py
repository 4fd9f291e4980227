"""How a worker takes grants, starts each attempt at most once, and reports the result."""
