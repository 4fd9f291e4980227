"""Keep each seed at one fixed place in the SQLite file, so that an erasure can overwrite it without searching the file.

In an ordinary table, SQLite moves rows between pages as their neighbours come and go. Now and then an old copy stays in
the unused part of a page, where even `secure_delete` never reaches it. So the seeds get a table of their own, `slots`,
whose rows have no reason to move:

- A row is only ever added at the end, and never deleted.
- A seed is deleted by overwriting it with as many zeros, and its slot is later reused for a seed of the same size.

`seeds` is a view with triggers, so `store.py` uses the same SQL as for an ordinary table.
"""

from __future__ import annotations

from typing import Final

_FREE_SLOT: Final = "(SELECT min(slot) FROM free_slots WHERE size = length(new.seed))"
_OLD_NODE: Final = "unit = old.unit AND class = old.class AND prefix = old.prefix"
SEED_TABLES: Final = (
    "CREATE TABLE slots(id INTEGER PRIMARY KEY, seed BLOB NOT NULL)",
    "CREATE TABLE free_slots(size INTEGER, slot INTEGER, PRIMARY KEY(size, slot)) WITHOUT ROWID",
    """CREATE TABLE nodes(unit INTEGER, class TEXT, prefix TEXT, slot INTEGER NOT NULL,
    PRIMARY KEY(unit, class, prefix)) WITHOUT ROWID""",
    # Output review recognises the file by the start of this statement (`sluicegate_key_store` in credentials.yaml).
    """CREATE VIEW seeds(unit, class, prefix, seed) AS
    SELECT unit, class, prefix, (SELECT seed FROM slots WHERE id = slot) FROM nodes""",
    # Without a free slot the id is NULL, and the row is added at the end.
    f"""CREATE TRIGGER add_seed INSTEAD OF INSERT ON seeds BEGIN
    INSERT INTO slots VALUES({_FREE_SLOT}, new.seed) ON CONFLICT(id) DO UPDATE SET seed = excluded.seed;
    INSERT INTO nodes VALUES(new.unit, new.class, new.prefix, coalesce({_FREE_SLOT}, last_insert_rowid()));
    DELETE FROM free_slots WHERE size = length(new.seed) AND slot = {_FREE_SLOT};
    END""",  # noqa: S608  # constants
    f"""CREATE TRIGGER delete_seed INSTEAD OF DELETE ON seeds BEGIN
    UPDATE slots SET seed = zeroblob(length(seed)) WHERE id = (SELECT slot FROM nodes WHERE {_OLD_NODE});
    INSERT INTO free_slots SELECT length(old.seed), slot FROM nodes WHERE {_OLD_NODE};
    DELETE FROM nodes WHERE {_OLD_NODE};
    END""",  # noqa: S608  # constants
)
"""The statements that create `seeds` and the tables behind it."""
