"""The archive: records are archived once and read together with Kafka's log, and damage is detected."""

from __future__ import annotations

import gzip
import os
from collections.abc import Iterable
from pathlib import Path

import msgspec
import pytest
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from sluicegate.infra import admin
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.log.archiving import archive_log, remove_output
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.log.scheduled_archive import STAMP_FILE, ArchiveSchedule, archiving_on_schedule
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import CODEC, sample
from tests.support.fixtures.kafka import TenantFactory, delete_records
from tests.support.servers.projector_input import Writer
from tests.support.waiting import until

pytestmark = pytest.mark.kafka

TOPIC_PARTITION = ("job.outputs", 0)
WAIT_SEC = 20.0


def records(offsets: Iterable[int]) -> list[Record]:
    return [Record(*TOPIC_PARTITION, at, b"a", b"\x00value %d" % at, (("ce_id", b"x"),), 1_000 + at) for at in offsets]


@pytest.fixture
def sealed(tmp_path: Path) -> Path:
    """An archive with two segments of one partition. The first segment ends after a transaction marker."""
    segments = SegmentArchive(tmp_path)
    segments.add(TOPIC_PARTITION, 0, 4, records(range(3)))
    segments.add(TOPIC_PARTITION, 4, 8, records(range(4, 8)))
    return tmp_path


def test_a_reopened_archive_can_be_read_and_extended(sealed: Path) -> None:
    """Another process finds all records back to the first, and appends after the last segment."""
    segment_archive = SegmentArchive(sealed)
    assert list(segment_archive.records(TOPIC_PARTITION, 2, 6)) == records([2, 4, 5])
    assert (
        segment_archive.get_end_offset(TOPIC_PARTITION),
        segment_archive.find_contiguous_start(TOPIC_PARTITION, 8),
        segment_archive.find_contiguous_start(TOPIC_PARTITION, 6),
        segment_archive.find_contiguous_start(TOPIC_PARTITION, 9),
    ) == (8, 0, 0, 9)
    segment_archive.add(TOPIC_PARTITION, 8, 9, records([8]))
    assert list(SegmentArchive(sealed).records(TOPIC_PARTITION, 7, 9)) == records([7, 8])


def test_the_contiguous_range_stops_at_a_gap(sealed: Path) -> None:
    """If records expired before they were archived, only the segments after the gap are joined with the log."""
    segment_archive = SegmentArchive(sealed)
    segment_archive.add(TOPIC_PARTITION, 20, 22, records([20, 21]))
    assert segment_archive.find_contiguous_start(TOPIC_PARTITION, 22) == 20


@pytest.mark.parametrize("what", ["segment", "line", "missing segment"])
def test_a_damaged_archive_is_refused(sealed: Path, what: str) -> None:
    """A changed or missing segment raises an error. What is changed on purpose, the tree finds: `test_verify_tree`."""
    folder = sealed / "job.outputs" / "0"
    manifest, segment = folder / "manifest.jsonl", folder / f"{0:020}.jsonl.gz"
    lines = manifest.read_text().splitlines(keepends=True)
    if what == "segment":
        segment.write_bytes(gzip.compress(gzip.decompress(segment.read_bytes()).replace(b"1001", b"1002"), mtime=0))
    elif what == "missing segment":
        segment.unlink()
    else:
        manifest.write_text(lines[1] + lines[0])
    with pytest.raises(BadInput, match=r"does not match|was changed|cannot be read"):
        list(SegmentArchive(sealed).records(TOPIC_PARTITION, 0, 8))


def test_an_incomplete_manifest_line_is_ignored_and_overwritten(sealed: Path) -> None:
    """Readers skip the line and the next run overwrites it. Only one process can append at a time."""
    manifest = sealed / "job.outputs" / "0" / "manifest.jsonl"
    whole = manifest.read_text()
    manifest.write_text(whole + '{"file":"000')
    assert (list(SegmentArchive(sealed).records(TOPIC_PARTITION, 7, 9)), manifest.read_text()) == (
        records([7]),
        whole + '{"file":"000',
    )
    with SegmentArchive.open_for_append(sealed) as segment_archive:
        segment_archive.add(TOPIC_PARTITION, 8, 9, records([8]))
        with pytest.raises(Unavailable, match="another process is archiving"), SegmentArchive.open_for_append(sealed):
            pass
    assert manifest.read_text().startswith(whole)
    assert list(SegmentArchive(sealed).records(TOPIC_PARTITION, 7, 9)) == records([7, 8])


def test_an_interrupted_first_run_leaves_an_empty_archive(tmp_path: Path) -> None:
    """A crash cut off the first line of a manifest. The partition has no segments, and the next run archives it."""
    folder = tmp_path / "job.outputs" / "0"
    folder.mkdir(parents=True)
    (folder / "manifest.jsonl").write_text('{"file":"000')
    broken = SegmentArchive(tmp_path)
    assert broken.get_end_offset(TOPIC_PARTITION) == 0
    broken.add(TOPIC_PARTITION, 0, 4, records(range(3)))
    assert list(SegmentArchive(tmp_path).records(TOPIC_PARTITION, 0, 4)) == records(range(3))


def test_log_and_archive_are_read_as_one(tenant: TenantFactory, tmp_path: Path) -> None:
    """After retention has deleted records, a reader of the whole log still gets each of them once.

    A second run archives only new records. It reports records that expired before they were archived, and records that
    differ from their archived copy.
    """
    settings = tenant().model_copy(update={"archive_dir": tmp_path / "archive"})
    folder = tmp_path / "archive" / settings.tenant
    writer = Writer(settings)

    def write(count: int) -> None:
        for number in range(count):
            writer.write("job.outputs", CODEC.encode(sample("Output", job_id=f"j{number}")))
        writer.flush()

    write(5)
    before = read_log(settings).records
    assert (
        archive_log(settings, SegmentArchive(folder)).records,
        archive_log(settings, SegmentArchive(folder)).records,
    ) == (5, 0)
    delete_records(settings, "job.outputs", 3)
    write(2)
    log = read_log(settings)
    assert (log.records[:5], len(log.records), log.starts[TOPIC_PARTITION]) == (before, 7, 0)
    assert read_log(settings.model_copy(update={"archive_dir": None})).starts[TOPIC_PARTITION] == 3
    delete_records(settings, "job.outputs", 6)
    again = archive_log(settings, SegmentArchive(folder), check=True)
    assert (again.records, again.lost, again.differing) == (1, ["job.outputs/0 from 5 to before 6"], [])
    made_up = SegmentArchive(tmp_path / "other")
    made_up.add(TOPIC_PARTITION, 0, 7, [*log.records[:6], msgspec.structs.replace(log.records[6], value=b"else")])
    assert archive_log(settings, made_up, check=True).differing == ["job.outputs/0/6"]


def test_only_a_limited_number_of_records_waits_in_memory(
    tenant: TenantFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The limit is for all partitions together, and every record is still archived once."""
    monkeypatch.setattr("sluicegate.streams.log.archiving.BUFFERED_RECORDS_MAX", 3)
    settings = tenant(services=("projector", "auditor"))
    writer = Writer(settings)
    for _ in range(5):
        writer.write("job.outputs", CODEC.encode(sample("Output")))
        writer.write("job.intents", CODEC.encode(sample("Intent")))
    writer.flush()
    first = archive_log(settings, SegmentArchive(tmp_path))
    second = archive_log(settings, SegmentArchive(tmp_path), check=True)
    assert (first.records, second.records, second.compared, second.differing) == (10, 0, 10, [])
    assert first.segments >= 4


def test_expiring_topics_are_archived_on_schedule_by_default(tenant: TenantFactory) -> None:
    """It runs once per interval, with the projector's login. It copies neither raw outputs nor topics kept forever."""
    settings = tenant(services=("projector", "auditor"))
    writer = Writer(settings)
    raw = b'{"token": "secret"}'
    writer.write("job.outputs", CODEC.encode(sample("Output", output=wrap_unencrypted(raw, bytes(SALT_BYTES)))))
    writer.write("job.intents", CODEC.encode(sample("Intent")))
    writer.flush()
    before = read_log(settings).records
    with archiving_on_schedule(settings, "projector"):
        until(lambda: get_metrics("projector").get_sample_value("sluicegate_archive_due") == 0)
    assert archive_log(settings, SegmentArchive(settings.archive_path), True, only_expiring=True).differing == []
    delete_records(settings, "job.outputs", 1)
    after = sorted(read_log(settings).records, key=repr)
    assert [raw in record.value for record in (*before, *after)].count(True) == 1
    assert after == sorted([remove_output(record, CODEC) for record in before], key=repr)
    assert SegmentArchive(settings.archive_path).get_end_offset(("job.intents", 0)) == 0
    writer.write("job.outputs", CODEC.encode(sample("Output")))
    writer.flush()
    ArchiveSchedule(settings, "projector").run_if_due()
    assert SegmentArchive(settings.archive_path).get_end_offset(TOPIC_PARTITION) == 1
    os.utime(settings.archive_path / STAMP_FILE, (0, 0))
    ArchiveSchedule(settings, "projector").run_if_due()
    assert SegmentArchive(settings.archive_path).get_end_offset(TOPIC_PARTITION) == 2


def test_a_scheduled_run_that_fails_stays_due(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """That raises the alert, and the projector goes on."""
    (tmp_path / "file").touch()
    with archiving_on_schedule(Settings(archive_dir=tmp_path / "file"), "projector"):
        until(lambda: "cannot archive" in caplog.text)
        assert get_metrics("projector").get_sample_value("sluicegate_archive_due") == 1


def test_a_shorter_retention_is_accepted_once_the_records_are_archived(tenant: TenantFactory, tmp_path: Path) -> None:
    """The start is refused while unarchived records could expire."""
    settings = tenant().model_copy(update={"archive_dir": tmp_path / "archive"})
    writer = Writer(settings)
    writer.write("job.decisions", CODEC.encode(sample("Decision")))
    writer.flush()
    client, topic = admin.connect_admin(settings), to_kafka_name(settings.tenant, "job.decisions")
    entry = ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)
    changed = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])
    for future in client.incremental_alter_configs([changed]).values():
        future.result(WAIT_SEC)
    # The controller has answered, but the broker learns of the change a moment later.
    asked = ConfigResource(ConfigResource.Type.TOPIC, topic)
    until(lambda: client.describe_configs([asked])[asked].result(WAIT_SEC)["retention.ms"].value == "1")
    with pytest.raises(
        admin.TopicDrift, match=r"retention\.ms: expected -1, found 1; .*`sluicegate archive` has saved"
    ):
        admin.check_drift(settings)
    archive_log(settings, SegmentArchive(tmp_path / "archive" / settings.tenant))
    admin.check_drift(settings)
    with pytest.raises(admin.TopicDrift):
        admin.check_drift(settings.model_copy(update={"archive_dir": None}))
