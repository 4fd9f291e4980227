"""Rules under which an agent's own user may confirm a job."""

from __future__ import annotations

from tests.support.worlds.permit_world import draft_coding_files

CONFIRMS = "    user_confirms: also_high_risk\n"


def edit_rules(old: str, new: str) -> dict[str, str]:
    files = draft_coding_files()
    assert old in files["coding.yaml"]
    return {**files, "coding.yaml": files["coding.yaml"].replace(old, new)}
