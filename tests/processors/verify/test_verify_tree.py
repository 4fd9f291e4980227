"""What an auditor with one public key finds in a log that was changed, also by the holder of the log's key."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from sluicegate.processors.verify.tree import check_expiry
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.identity import Ed25519Signer
from sluicegate.streams.log.archiving import remove_output
from tests.support.cli_runner import Cli, CliResult
from tests.support.worlds.tree_world import KEY, SignedLog, verify_as_stranger
from tests.support.worlds.world import CODEC, World

Change = Callable[[list[Record]], list[Record]]


def build_world(*jobs: str) -> World:
    """The agent `reader` has a partition to itself, and no person ever decides about it."""
    world = World()
    world.submit("own", "job.crm.read", agent="reader")
    for job_id in jobs:
        world.submit(job_id, "job.crm.read")
    return world


@pytest.fixture
def log() -> Iterator[SignedLog]:
    with closing(SignedLog(build_world("j1", "j2"))) as signed:
        yield signed


def find_kinds(records: Sequence[Record], *earlier: str) -> set[str]:
    return {fault.kind for fault in verify_as_stranger(records, earlier).faults}


def remove_agent(records: list[Record]) -> list[Record]:
    others = [record for record in records if record.key != b"reader"]  # a timer names its agent only as its key
    return [record for record in others if getattr(CODEC.decode(record.value), "agent_id", "") != "reader"]


def change_last_intent(**changes: object) -> Change:
    def change(records: list[Record]) -> list[Record]:
        last = [record for record in records if record.topic == "job.intents"][-1]
        return [msgspec.structs.replace(one, **changes) if one is last else one for one in records]

    return change


def add_header(records: list[Record]) -> list[Record]:
    last = [record for record in records if record.topic == "job.intents"][-1]
    return change_last_intent(headers=(*last.headers, ("traceparent", b"00-1-2-01")))(records)


@pytest.mark.parametrize(("change", "kind"), [(remove_agent, "removed"), (add_header, "altered")])
def test_what_a_replay_cannot_notice_is_found_by_the_tree(log: SignedLog, change: Change, kind: str) -> None:
    """An operator who then signs a new tree is found with an earlier checkpoint, and only with one."""
    assert log.world.verify(change(log.world.records())).clean
    assert find_kinds(change(log.records)) == {kind}
    with closing(SignedLog(log.world, change(log.world.records()))) as rewritten:
        assert find_kinds(rewritten.records) == set()
        assert find_kinds(rewritten.records, log.writer.state.checkpoint) in ({"rewritten"}, {"shortened"})


def test_a_log_continues_its_own_checkpoints(log: SignedLog) -> None:
    """The report says how far they reach, and what no checkpoint covers yet."""
    earlier = [log.update()]
    log.world.submit("j3", "job.crm.read")
    earlier.append(log.update())
    size, count = log.writer.state.size, len(log.records)
    log.world.submit("j4", "job.crm.read")
    log.take_new_records()
    report = verify_as_stranger(log.records, earlier)
    assert report.clean
    assert report.tree is not None
    assert (report.tree.earlier_count, report.tree.earlier_size) == (2, size)
    assert report.tree.unsigned == len(log.records) - count > 0


def test_a_shortened_log_is_found(log: SignedLog) -> None:
    """Its end is cut off in every topic, as a restore from a backup does."""
    backup = list(log.records)
    log.world.submit("j3", "job.crm.read")
    assert find_kinds(backup, log.update()) == {"shortened"}


def test_a_fork_is_found(log: SignedLog) -> None:
    """Two auditors got checkpoints of the same size with a common beginning."""
    with closing(SignedLog(build_world("j1", "j2"))) as fork:
        common = fork.update()
        log.world.submit("j3", "job.crm.read")
        fork.world.submit("j4", "job.crm.read")
        ours, theirs = log.update(), fork.update()
    assert find_kinds(log.records, common, ours) == set()
    assert find_kinds(log.records, common, ours, theirs) == {"rewritten"}


def test_a_record_that_was_put_into_a_gap_is_found(log: SignedLog) -> None:
    """Kafka leaves gaps where transactions end."""
    first = next(record for record in log.world.records() if record.topic == "job.intents" and record.key != b"reader")
    with closing(SignedLog(log.world, [one for one in log.world.records() if one != first])) as without:
        faults = verify_as_stranger([*without.records, first]).faults
    assert [(fault.kind, fault.topic, fault.partition, fault.offset) for fault in faults] == [
        ("inserted", *get_position(first))
    ]


def test_a_removed_tree_or_another_key_is_no_clean_log(log: SignedLog) -> None:
    """Nothing is verified then. A checkpoint of another key is a fault."""
    stranger = KEY._replace(public=Ed25519Signer("log/log", b"x" * 32).public())
    for records, key in (([one for one in log.records if one.topic != TREE], KEY), (log.records, stranger)):
        with pytest.raises(BadInput, match="nothing in this log is signed with that key"):
            verify_as_stranger(records, key=key)
    assert find_kinds(log.records, log.update().replace("\n\n", "A\n\n")) == {"other_log"}


def test_a_removed_batch_is_found(log: SignedLog) -> None:
    """Later batches and checkpoints then have nothing to continue."""
    log.world.submit("j3", "job.crm.read")
    log.update()
    assert find_kinds([one for one in log.records if get_position(one) != (TREE, 0, 0)]) == {"tree"}


def test_a_stranger_checks_a_copy_against_a_folder_of_checkpoints(
    log: SignedLog, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """There is no run folder, and none is made."""
    monkeypatch.chdir(tmp_path)
    Path("kept").mkdir()
    Path("kept/mail.txt").write_text(f"Dear auditor,\n\n{log.update()}\nRegards\n")
    Path("key").write_text(str(KEY))
    log.write_copy(Path("log.jsonl"))
    with closing(SignedLog(log.world, add_header(log.world.records()))) as rewritten:
        rewritten.write_copy(Path("other.jsonl"))
    cli, options = Cli(capsys), ("--key", "key", "--against", "kept")
    good, bad = cli("verify", "--log", "log.jsonl", *options), cli("verify", "--log", "other.jsonl", *options)
    assert (good.code, bad.code) == (0, 1)
    assert "the log continues 1 earlier checkpoint" in good.out
    assert "the log was rewritten, or forked" in bad.out
    assert not Path(".sluicegate").exists()
    Path("kept/later.txt").write_text("The checkpoint is in the picture.")
    skipped = cli("verify", "--log", "log.jsonl", *options)
    assert (skipped.code, "`kept/later.txt` holds no checkpoint" in skipped.err) == (2, True)


def verify_file(path: Path, capsys: pytest.CaptureFixture[str]) -> CliResult:
    path.with_name("key").write_text(str(KEY))
    return Cli(capsys)("verify", "--log", str(path), "--key", str(path.with_name("key")))


@pytest.mark.parametrize(
    "change",
    [
        lambda line: line.replace('"key": "', '"key": "AAAA') + line,
        lambda line: line.replace('"value"', '"value": "AAAA", "value"'),
        lambda line: line.replace('"value": "', '"value": "?'),
        lambda line: line.replace('"offset": 0', '"offset": "0"'),
        lambda line: line.replace('"topic": "', '"topic": "x'),
    ],
)
def test_a_copy_cannot_say_two_things(
    log: SignedLog, tmp_path: Path, capsys: pytest.CaptureFixture[str], change: Callable[[str], str]
) -> None:
    """Another program would read the first of two lines or values, and we the last."""
    head, first, *rest = log.write_copy(path := tmp_path / "log.jsonl").read_text().splitlines(keepends=True)
    path.write_text("".join([head, change(first), *rest]))
    refused = verify_file(path, capsys)
    assert (refused.code, "make the copy again" in refused.err) == (2, True), refused


def test_only_an_output_can_be_replaced_by_its_hash(log: SignedLog) -> None:
    """Otherwise any value would pass beside the hash of the true one."""
    true = [record for record in log.records if record.topic == "job.intents"][-1]
    assert "altered" in find_kinds(change_last_intent(original_sha256=true.hash_value())(log.records))


def test_a_copy_whose_tree_was_cut_off_is_not_clean(
    log: SignedLog, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Only the last seconds may lack a checkpoint, and the last line says so."""
    for job_id, code, text in (("j3", 0, "cannot be compared with a checkpoint"), ("j4", 1, "the tree was cut off")):
        log.world.log.advance(61_000)
        log.world.submit(job_id, "job.crm.read")
        log.take_new_records()
        result = verify_file(log.write_copy(tmp_path / "log.jsonl"), capsys)
        assert (result.code, text in result.out) == (code, True), result


@pytest.mark.parametrize(("days", "kinds"), [(6, ["removed"]), (8, [])])
def test_records_cannot_be_said_to_have_expired_before_their_time(log: SignedLog, days: int, kinds: list[str]) -> None:
    """No signature covers where a copy says that a partition begins. Kafka keeps grants for seven days."""
    grants = [record for record in log.records if record.topic == "job.grants.default"]
    starts = {get_position(record)[:2]: record.offset + 1 for record in grants}
    report = verify_as_stranger([record for record in log.records if record not in grants], starts=starts)
    check_expiry(report, log.world.log.clock_ms + days * 86_400_000)
    assert [fault.kind for fault in report.faults] == kinds


@pytest.mark.parametrize(("hours", "kinds"), [(23, ["removed"]), (25, [])])
def test_an_output_expires_by_its_own_age_however_late_it_was_signed(hours: int, kinds: list[str]) -> None:
    """A laptop is closed just after a job, so the job gets its leaves only when the laptop is used again."""
    world = build_world()
    (grant,) = world.grants("own")
    world.start(grant)
    world.finish(grant)
    world.log.advance(hours * 3_600_000)
    world.submit("later", "job.crm.read")
    with closing(SignedLog(world)) as late:
        report = verify_as_stranger([remove_output(record, CODEC) for record in late.records])
    check_expiry(report, world.log.clock_ms)
    assert [fault.kind for fault in report.faults] == kinds
