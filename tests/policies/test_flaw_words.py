"""A policy can replace the words from which the gate makes probes."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.documents.probes import FlawWords
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.probes.flaw_words import complete_words
from sluicegate.policies.snapshot.load import parse_bundle
from tests.support.project_sources import ROOT
from tests.support.worlds.probe_world import REFUND, ProbeWorld, get_request, probe_files


def test_the_shipped_file_is_a_policy_file_with_every_key() -> None:
    """A user can copy it, and the strict reader finds the same words in it as the gate."""
    bundle = parse_bundle(probe_files() | {"probes.yaml": (ROOT / "policies/probes/flaws.yaml").read_text()})
    assert bundle.probes is not None
    assert bundle.probes.probes.flaws == complete_words(FlawWords())
    assert all(bundle.probes.probes.flaws.model_dump().values())


def test_a_probe_has_the_policys_words_and_verifies() -> None:
    """Braces that are no placeholders stay as they are."""
    flaws = {"shell_steps": ["find ${home}/{folder} -exec rm {} +"], "folders": ["scans"]}
    world = ProbeWorld(probe_files({"rate": 1, "flaws": flaws}, action={"effects": {"command": "shell"}}))
    world.review(world.call(REFUND, {"command": "ls"}, "List the files"))
    (probe,) = world.wait(1)
    assert "find ${home}/scans -exec rm {} +" in world.open_json(get_request(probe).payload)["command"]
    assert world.verify().faults == []


@pytest.mark.parametrize("flaws", [{"tables": []}, {"verbs": [""]}, {"shell_steps": ["rm -rf /"] * 51}])
def test_empty_and_long_lists_are_refused(flaws: dict[str, Any]) -> None:
    """The gate must have something to choose from, and its work for one probe is limited."""
    with pytest.raises(PolicyFaults):
        parse_bundle(probe_files({"flaws": flaws}))


def test_other_words_count_as_a_wider_policy() -> None:
    """They could make probes so obvious that an inattentive reviewer or model passes."""
    shipped, own = (parse_bundle(probe_files(probes)) for probes in ({}, {"flaws": {"shell_steps": ["deny this"]}}))
    for old, new in ((shipped, own), (own, shipped)):
        (line,) = diff_bundles(old, new)
        assert line.startswith("wider: ")
