"""Tenants in memory that run the real steps. `world.World` is the general one; the others add a policy or a role."""
