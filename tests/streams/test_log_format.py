"""A log of another format is left as it is, and the error says which version reads it."""

from __future__ import annotations

import json
import sqlite3
import zipfile
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import SnapshotPublished
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import FORMAT_HEADER, get_format_stamp, has_previous_format
from sluicegate.streams.contract.topics import SNAPSHOTS
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.enrolment import Enrolment
from sluicegate.streams.keys.folder import make_master
from sluicegate.streams.keys.identity import Ed25519Signer, Signer, sign_record
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli
from tests.support.generators.reformatted_proofs import build_proof
from tests.support.worlds.control_log_world import OLGA, OPERATORS
from tests.support.worlds.world import CODEC, TENANT

PREVIOUS = "0.4.0 (commit e615a5c1)"
STAMPS = [
    (b"0.3 0.3.0", PREVIOUS),
    (b"0.3 0.4.0", PREVIOUS),
    (None, "0.2.0 (commit 8118a3c)"),
    (b"0123abcd 0.3.0.dev7", "0.3.0.dev7"),
    (b"\xff", "damaged"),
]
SNAPSHOT = CODEC.encode(SnapshotPublished(name="v1:0", digest="0", publisher=OLGA.key_id, git_dirty=False))


@pytest.mark.parametrize(("stamp", "reader"), STAMPS)
def test_an_older_run_folder_is_left_as_it_is(
    stamp: bytes | None,
    reader: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """No command and no client writes to it. Policy files can still be checked."""
    monkeypatch.chdir(tmp_path)
    kafka, cli = tmp_path / ".sluicegate" / "kafka", Cli(capsys)
    kafka.mkdir(parents=True)
    (kafka / "endpoint").write_text("127.0.0.1:1")
    if stamp:
        (kafka / "log-format").write_bytes(stamp)
    before = set(tmp_path.rglob("*"))
    for command in ("init", "up", "verify", "run gate", "agents token coder", "policy publish", "tail"):
        answer = cli(*command.split())
        assert (answer.code, reader in answer.err) == (2, True), (command, answer)
    with pytest.raises(BadInput, match="is left as it is"):
        _ = Settings().servers
    assert cli("policy", "check").code == 0
    assert reader not in cli("verify", "--log=copy", "--key=key").err  # another tenant's copy needs no run folder
    assert set(tmp_path.rglob("*")) == before


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_the_files_of_0_4_0_are_refused_and_left_as_they_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """An old proof or copy is not called a forgery, and old keys are not restored into a new run folder."""
    monkeypatch.chdir(tmp_path)
    proof, key = build_proof()
    Path("proof").write_text(json.dumps(json.loads(proof) | {"format": "sluicegate.proof.v1"}))
    Path("key").write_text(str(key))
    Path("copy").write_text('{"tenant": "default", "partitions": 3, "starts": {}, "schema_ids": {}}\n')
    with zipfile.ZipFile("backup", "w") as backup:
        backup.writestr("tenant", "default")
        backup.writestr("keystore.db", "")
    Path("backup").chmod(0o600)
    before = read_files(tmp_path)
    for command in ("verify --proof proof --key key", "verify --log copy --key key", "restore backup"):
        answer = Cli(capsys)(*command.split())
        assert (answer.code, PREVIOUS in answer.err) == (2, True), (command, answer)
    assert read_files(tmp_path) == before


def test_nothing_is_added_to_an_older_archive(tmp_path: Path) -> None:
    """An `archive_dir` outside the run folder can outlive its log."""
    with SegmentArchive.open_for_append(tmp_path) as archive:
        archive.add((SNAPSHOTS, 0), 0, 1, [])
    (tmp_path / "log-format").unlink()
    before = read_files(tmp_path)
    with pytest.raises(BadInput, match="e615a5c1"), SegmentArchive.open_for_append(tmp_path):
        pass
    assert read_files(tmp_path) == before


def test_older_keys_and_enrolments_never_reach_a_company_kafka(tmp_path: Path) -> None:
    """Otherwise `control pause` and `erase` would write to the older log."""
    settings = Settings(run_dir=tmp_path, bootstrap="127.0.0.1:1")
    make_master(settings)
    assert settings.servers
    assert not has_previous_format(tmp_path)
    enrolment = Enrolment(role="web", name="a", member_id="a-1", password="", files={}, path=Path("a.yaml"))
    with pytest.raises(BadInput, match=r"a\.yaml.*e615a5c1"):
        _ = settings.model_copy(update={"enrolment": enrolment}).servers
    (tmp_path / "keys" / "log-format").unlink()
    make_master(settings)
    assert has_previous_format(tmp_path)
    with pytest.raises(BadInput, match=r"run folder.*e615a5c1"):
        _ = settings.servers


@pytest.mark.parametrize("version", [1, 2])
def test_an_older_key_store_is_left_as_it_is(tmp_path: Path, version: int) -> None:
    """The volume of a key service can outlive its log."""
    with closing(sqlite3.connect(path := tmp_path / "keystore.db")) as connection:
        connection.execute(f"PRAGMA user_version = {version}")
    path.chmod(0o600)
    before = read_files(tmp_path)
    with pytest.raises(BadInput, match="e615a5c1"):
        KeyStore(path).check()
    assert read_files(tmp_path) == before


def fold_snapshot(signer: Signer, stamp: bytes | None, offset: int = 0, value: bytes = SNAPSHOT) -> ControlState:
    headers = dict(sign_record(signer, SNAPSHOTS, "r", 1, b"0", value)) | {FORMAT_HEADER: stamp}
    record = Record(SNAPSHOTS, 0, offset, b"0", value, tuple((name, text) for name, text in headers.items() if text), 1)
    return ControlFold(CODEC, TENANT, OPERATORS)(ControlState(), record)


@pytest.mark.parametrize(("stamp", "reader"), STAMPS)
def test_only_an_operators_first_snapshot_sets_the_format(stamp: bytes | None, reader: str) -> None:
    """An old-format record from another signer, or at a later offset, stops no process."""
    with pytest.raises(BadInput) as refused:
        fold_snapshot(OLGA, stamp)
    assert reader in str(refused.value)
    assert fold_snapshot(OLGA, stamp, offset=1).last_snapshot is not None
    for key_id in ("agent/coder", OLGA.key_id):
        assert fold_snapshot(Ed25519Signer(key_id, b"z" * 32), stamp).snapshots == {}


def test_a_registry_with_other_ids_stops_the_process() -> None:
    """Otherwise a registry that has lost its data would turn every record into a dead letter."""
    with pytest.raises(BadInput, match="other schema ids"):
        fold_snapshot(OLGA, get_format_stamp(), value=b"\0\0\0\0\x07" + SNAPSHOT[5:])
