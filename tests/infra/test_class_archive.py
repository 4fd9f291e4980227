"""The cached archive of Kafka's classes."""

from __future__ import annotations

from pathlib import Path

from sluicegate.infra.class_archive import ClassArchive
from sluicegate.infra.java import find_java
from tests.support.crashes.damage import Damage, each_damage


@each_damage
def test_a_damaged_archive_is_written_again(tmp_path: Path, damage: Damage) -> None:
    """Java does not check the content, and may crash on it at every start."""
    java = find_java()
    archive = ClassArchive(java, [], tmp_path)
    (option,) = archive.build_broker_options()
    Path(option.partition("=")[2]).write_bytes(b"classes" * 2_000)
    archive.commit()
    assert ClassArchive(java, [], tmp_path).build_reading_options()
    damage(next(tmp_path.glob("kafka-*.jsa")))
    assert ClassArchive(java, [], tmp_path).build_broker_options()[0].startswith("-XX:ArchiveClassesAtExit")
