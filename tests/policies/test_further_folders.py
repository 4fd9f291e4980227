"""The further folders of a workspace are inside it, and every protection holds in them."""

from __future__ import annotations

import pytest

from sluicegate.policies.calls.files import Access, make_place
from sluicegate.policies.calls.knowledge import Knowledge

RULES = Knowledge().files


def classify(folder: str, access: Access, path: str) -> list[str]:
    place = make_place("/home/ann/code/build/shop", None, ["/home/ann/fix/run"], [folder])
    return RULES.classify(access, path, place)


@pytest.mark.parametrize(
    ("folder", "access", "path", "kind"),
    [
        ("/home/ann/fix", "read", "/home/ann/fix/.env", "secrets"),
        ("/home/ann/fix", "write", "/home/ann/fix/.git", "protected"),
        ("/home/ann/fix", "write", "/home/ann/fix/.claude/settings.json", "gate_settings"),
        ("/home/ann/fix", "write_tree", "/home/ann/fix", "protected"),
        ("/home/ann/fix", "read", "/home/ann/fix/run/keys/a", "secrets"),
        ("/home/ann/fix", "search", "/home/ann/fix", "secrets"),
        ("/home/ann/.claude", "write", "/home/ann/.claude/settings.json", "gate_settings"),
        ("/home/ann/.claude", "write", "/home/ann/.claude/projects/shop/a.jsonl", "protected"),
        ("/home/ann/secrets", "read", "/home/ann/secrets/db.json", "secrets"),
        ("/home/ann/bin", "write", "/home/ann/bin/sluicegate", "gate_settings"),
        ("/home/ann", "write", "/home/ann/.bashrc", "protected"),
        ("/home", "write", "/home/ann/.bashrc", "protected"),
        ("/etc", "read", "/etc/shadow", "secrets"),
        ("/home/ann/.trees/fix", "write", "/home/ann/.trees/fix/**/*.json", "protected"),
        ("/home/ann/.cache/fix", "delete_tree", "/home/ann/.cache/fix/src", "delete"),
        ("/home/ann/code", "delete_tree", "/home/ann/code/build", "delete"),
        ("/tmp/a/fix", "delete_tree", "/tmp/a", "delete_outside"),  # noqa: S108
    ],
)
def test_protections_hold(folder: str, access: Access, path: str, kind: str) -> None:
    """That includes the patterns which match the name of the further folder itself, or of a folder above it."""
    assert kind in classify(folder, access, path)


@pytest.mark.parametrize("folder", ["/home/ann/fix", "/home/ann/main/.claude/worktrees/fix", "/home/ann/My Code/a, b"])
def test_ordinary_work_is_routine(folder: str) -> None:
    """A neighbour whose name begins in the same way stays outside."""
    assert classify(folder, "write", f"{folder}/src/a.py") == ["write"]
    assert classify(folder, "delete_tree", f"{folder}/dist") == ["clean_up"]
    assert "write_outside" in classify(folder, "write", f"{folder}2/a.py")
