"""Damage in the files of the embedded ClickHouse is recognised, also where ClickHouse itself says nothing."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.processors.clickhouse.embedded import find_damage, run_embedded
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.errors import DamagedState
from tests.support.crashes.damage import Damage, deleted, emptied, garbage, truncated

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def intact(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("clickhouse")
    with run_embedded(folder, "a") as dsn, closing(AuditStore(dsn, "a")) as store:
        store.prepare(["CREATE DATABASE a_raw", "CREATE TABLE a_raw.t (n UInt64) ENGINE MergeTree ORDER BY n"])
        store.insert("t", ["n"], [range(10_000)])
        assert not find_damage(folder, dsn, "a")
    return folder


def test_the_tables_of_another_tenant_are_no_damage(intact: Path) -> None:
    """They are in the same folder, but this tenant's user cannot see them."""
    with run_embedded(intact, "b") as dsn:
        assert not find_damage(intact, dsn, "b")


@pytest.mark.parametrize(
    ("name", "damage", "expected"),
    [
        ("data.bin", garbage, "the table `a_raw`.`t` is damaged"),
        ("data.bin", emptied, "a part of a table is broken"),
        ("t.sql", deleted, "the definition of a table is missing"),
        ("t.sql", truncated, "did not start"),
    ],
)
def test_damage_is_found(intact: Path, tmp_path: Path, name: str, damage: Damage, expected: str) -> None:
    """ClickHouse leaves out a broken part and a table without a definition, so queries would just lack their rows."""
    folder = shutil.copytree(intact, tmp_path / "copy", symlinks=True)
    damage(next(folder.glob(f"store/**/{name}")))
    try:
        with run_embedded(folder, "a") as dsn:
            found = find_damage(folder, dsn, "a")
    except DamagedState as error:
        found = str(error)
    assert expected in found
