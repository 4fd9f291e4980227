"""Code that several test files share. Import it as `tests.support`, and never import one test file from another.

Most tests of behaviour need only `worlds.world.World`, a whole tenant in memory. Tests that need a real Kafka or
ClickHouse ask for one of the `fixtures`. Each package says in its `__init__.py` what it is for.
"""
