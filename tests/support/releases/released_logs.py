"""The logs that a release has written, which every later version must verify. They are in `tests/corpus/released`.

    python released_logs.py record FOLDER    write this version's logs into a new folder
    python released_logs.py verify FOLDER    print the reports of the logs in a folder, as JSON

A log is two files: `NAME.jsonl.gz` as `verify --copy` writes it, and `NAME.json.gz` with its test keys and its proofs.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import msgspec

from sluicegate.processors.verify.proof import check_proof, parse_proof
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.verifier import Verifier
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.sealing import LeafKeyring, NoKeyring
from sluicegate.schemas.versions import DETECTOR_VERSION
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import parse_public_key
from sluicegate.streams.log.copy import read_header, read_records, read_registry
from sluicegate.streams.log.notes import list_log_keys
from tests.support.project_sources import CORPUS, ROOT

RELEASED_LOGS: Final = CORPUS / "released"
DETECTOR_FILES: Final = (
    *("policies/calls/*.py", "policies/programs/*.yaml", "policies/output/*.py", "policies/detectors/*.yaml"),
    *("processors/outputs/content_review.py", "policies/probes/flaw*", "policies/probes/disguise.py"),
    *("policies/probes/plain_requests.py", "policies/probes/corrections.py"),
)


class LogSecrets(msgspec.Struct):
    """What the operator of a recorded log has. ``erased`` is as for `PublicKeyring`, or None without encryption."""

    masters: list[bytes]
    audit_master: bytes
    erased: list[str] | None
    public_keys: dict[str, str]
    checkpoint: str
    proofs: list[str]


class PublicKeyring(LeafKeyring):
    """Each key is the hash of its id. It is erased if its id contains one of the texts in ``erased``."""

    def __init__(self, erased: list[str]) -> None:
        self.erased = erased

    def leaf(self, key_id: str) -> bytes:
        if any(text in key_id for text in self.erased):
            raise KeyErased("erased")
        return hashlib.sha256(key_id.encode()).digest()


class Reports(msgspec.Struct):
    """What `verify` says about one log, and the faults of its proofs."""

    with_keys: VerifyReport
    without_keys: VerifyReport
    proof_faults: list[str]


def read_log(path: Path) -> tuple[str, int, Codec, list[Record]]:
    """Return tenant, number of partitions, codec and records of a recorded log."""
    with tempfile.NamedTemporaryFile() as file:
        (copy := Path(file.name)).write_bytes(gzip.decompress(path.read_bytes()))
        return *read_header(copy)[:2], Codec(read_registry(copy)), list(read_records(copy))


def verify_log(path: Path) -> Reports:
    """Verify a recorded log as its operator and as a stranger, and check its proofs."""
    secrets = msgspec.json.decode(
        gzip.decompress(path.with_suffix("").with_suffix(".json.gz").read_bytes()), type=LogSecrets
    )
    tenant, partitions, codec, records = read_log(path)
    public = {key_id: parse_public_key(key) for key_id, key in secrets.public_keys.items()}
    operators = {key_id: key for key_id, key in public.items() if key_id.startswith(("operator/", "oversight/"))}
    log_keys = list_log_keys(tenant, public)

    def verify(master: bytes | None, **more: Any) -> VerifyReport:
        tree: dict[str, Any] = {"log_keys": log_keys, "earlier": [secrets.checkpoint]}
        return Verifier(codec, tenant, partitions, master, operators, services=public, **tree, **more).run(records)

    *former, master = secrets.masters
    keys = NoKeyring() if secrets.erased is None else PublicKeyring(secrets.erased)
    proofs = (check_proof(parse_proof(proof.encode(), path.name), log_keys) for proof in secrets.proofs)
    return Reports(
        verify(master, keys=keys, audit_master=secrets.audit_master, former_masters=former),
        verify(None),
        [fault for report in proofs for fault in report.faults],
    )


def verify_logs(folder: Path) -> dict[str, Reports]:
    """Verify every log below a folder."""
    return {str(path.relative_to(folder)): verify_log(path) for path in sorted(folder.rglob("*.jsonl.gz"))}


def compute_detectors_digest() -> str:
    """Hash the code and the tables that read payloads and outputs, or that change them into probes."""
    paths = sorted(path for pattern in DETECTOR_FILES for path in ROOT.glob(pattern))
    return hashlib.sha256(b"".join(path.read_bytes() for path in paths)).hexdigest()


def record_logs(folder: Path) -> None:
    """Write logs that together have every event class."""
    from sluicegate.schemas.events import Decision
    from tests.support.releases.released_worlds import build_released_worlds
    from tests.support.worlds.tree_world import SignedLog

    folder.mkdir(parents=True)
    (folder / "detectors.json").write_text(f"{json.dumps([DETECTOR_VERSION, compute_detectors_digest()])}\n")
    for name, world in build_released_worlds():
        with closing(SignedLog(world)) as log:
            jobs = [(one.job_id, one.agent_id) for one in world.events("job.decisions", Decision)]
            secrets = LogSecrets(
                [*world.former_masters, world.master],
                world.audit_master,
                getattr(world.keys, "erased", None),
                log.writer.public_keys,
                log.writer.state.checkpoint,
                [msgspec.json.encode(log.prove(*job, payload=True)).decode() for job in jobs[-1:]],
            )
            copy = log.write_copy(folder / f"{name}.jsonl")
        (folder / f"{name}.jsonl.gz").write_bytes(gzip.compress(copy.read_bytes(), mtime=0))
        (folder / f"{name}.json.gz").write_bytes(gzip.compress(msgspec.json.encode(secrets), mtime=0))
        copy.unlink()


if __name__ == "__main__":
    if sys.argv[1] == "record":
        record_logs(Path(sys.argv[2]))
    else:
        sys.stdout.buffer.write(msgspec.json.encode(verify_logs(Path(sys.argv[2]))))
