"""Go's `x/mod/sumdb`, which checks Go's own module database, checks our checkpoints and proofs."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.processors.tree.witness import Witness
from sluicegate.processors.verify.proof import check_proof, parse_proof
from sluicegate.streams.log.notes import NoteKey
from tests.support.generators.reformatted_proofs import FORGERIES, REFORMATS, build_proof
from tests.support.project_sources import ROOT
from tests.support.servers.witness import running_witness
from tests.support.worlds.tree_world import KEY, SignedLog
from tests.support.worlds.world import World


def run_go(folder: Path, *contents: str | bytes, key: NoteKey = KEY) -> subprocess.CompletedProcess[str]:
    files = [folder / str(number) for number in range(len(contents) + 1)]
    for file, content in zip(files, (str(key), *contents), strict=True):
        file.write_bytes(content.encode() if isinstance(content, str) else content)
    command = [ROOT / ".venv" / "tools" / "go-examples" / "checkproof", *files]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_go_accepts_our_proofs_and_refuses_changed_ones(tmp_path: Path) -> None:
    """Inclusion and consistency, in trees of several sizes."""
    with closing(SignedLog(World())) as log, running_witness() as (url, bodies):
        witness, checkpoints = Witness(url), []
        for number in range(6):
            log.world.submit(f"j{number}", "job.crm.read")
            checkpoints.append(log.update())
            witness.send(checkpoints[-1], log.writer.state.signed_size, log.writer.store.get_node)
            proof = log.prove("j0")
            said = run_go(tmp_path, proof.encode().decode()).stdout
            assert said == f"{len(proof.records)} records are in the tree of {log.writer.state.signed_size}\n"
    for earlier, body in zip(checkpoints, bodies[1:], strict=False):
        assert "continues" in run_go(tmp_path, earlier, body).stdout
    assert "not proven" in run_go(tmp_path, checkpoints[0], bodies[2]).stderr
    proof.records[-1].timestamp_ms += 1
    assert "not proven" in run_go(tmp_path, proof.encode().decode()).stderr


@pytest.mark.parametrize("log", ["edit", "encrypted", "workflow"])
def test_go_accepts_a_reformatted_proof_and_refuses_a_forged_one(tmp_path: Path, log: str) -> None:
    """The layout of the JSON does not count, but every value does."""
    proof, key = build_proof(log)
    errors = {name: run_go(tmp_path, rewrite(proof), key=key).stderr for name, rewrite in REFORMATS.items()}
    assert errors == dict.fromkeys(REFORMATS, "")
    errors = {name: run_go(tmp_path, forge(proof), key=key).stderr[:10] for name, forge in FORGERIES.items()}
    assert errors == dict.fromkeys(FORGERIES, "not proven")


@pytest.mark.parametrize(
    "command",
    [
        [sys.executable, "-m", "json.tool", "--sort-keys"],
        ["node", "-p", "JSON.stringify(JSON.parse(fs.readFileSync(0)))"],
    ],
    ids=["json.tool", "node"],
)
def test_both_checkers_accept_what_real_tools_write(tmp_path: Path, command: list[str]) -> None:
    """The job's id has characters that tools escape in different ways."""
    with closing(SignedLog(World())) as log:
        log.world.submit(job_id := 'j<&>"\\/', "job.crm.read", '{"name": "Zoë\u2028😀"}'.encode())
        log.update()
        proof = log.prove(job_id, payload=True).encode()
    rewritten = subprocess.run(command, input=proof, capture_output=True, timeout=60, check=True).stdout
    assert check_proof(parse_proof(rewritten, "proof"), [KEY]).faults == []
    assert run_go(tmp_path, rewritten).stderr == ""
