"""A proof is its JSON value, however that is formatted. `test_go_checkproof.py` also runs real JSON tools."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.cli.main import run
from tests.support.generators.reformatted_proofs import FORGERIES, REFORMATS, build_proof


def verify(folder: Path, content: bytes) -> int:
    (folder / "log.key").write_text(str(build_proof()[1]))
    (folder / "proof.json").write_bytes(content)
    return run(["verify", "--proof", str(folder / "proof.json"), "--key", str(folder / "log.key")])


@pytest.mark.parametrize("name", REFORMATS)
def test_a_reformatted_proof_verifies(tmp_path: Path, name: str) -> None:
    """The layout of the JSON does not count."""
    assert verify(tmp_path, REFORMATS[name](build_proof()[0])) == 0


@pytest.mark.parametrize("name", FORGERIES)
def test_a_proof_that_shows_a_reader_something_else_fails(tmp_path: Path, name: str) -> None:
    """It is either not proven, or no proof at all."""
    assert verify(tmp_path, FORGERIES[name](build_proof()[0]).encode()) in (1, 2)
