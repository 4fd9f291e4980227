"""Go's `x/mod/sumdb`, which checks Go's own module database, checks our checkpoints and proofs."""

from __future__ import annotations

import subprocess
from contextlib import closing
from pathlib import Path

from project_sources import ROOT
from tree_world import KEY, SignedLog
from witness import running_witness
from world import World

from sluicegate.processors.tree.witness import Witness


def run_go(folder: Path, *contents: str) -> subprocess.CompletedProcess[str]:
    files = [folder / str(number) for number in range(len(contents) + 1)]
    for file, content in zip(files, (str(KEY), *contents), strict=True):
        file.write_text(content)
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
