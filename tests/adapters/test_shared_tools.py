"""A call is judged the same whichever coding agent makes it, including the paths inside a patch."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.cli.policy.traces import add_default_traces
from sluicegate.coding_agents.common.tools import Tool, convert_patch, to_own_arguments, to_shared_call
from tests.support.policies.conversations import Call, list_asks

TOOLS = {
    "view": Tool("Read", {"path": "file_path"}),
    "patch": Tool(convert=lambda given: convert_patch(given.get("text"))),
}


def patch(*lines: str) -> Call:
    call = convert_patch("\n".join(["*** Begin Patch", *lines, "*** End Patch"]))
    assert call is not None
    return call


@pytest.mark.parametrize(
    ("lines", "asks"),
    [
        (["*** Add File: a.py", "+x"], False),
        (["*** Add File: a.py", "+*** Delete File: b", "*** Update File: src/b.py", "@@", "-a", "+b"], False),
        (["*** Update File: a.py", "*** Move to: src/a.py"], False),
        (["*** Delete File: dist/app.js"], False),
        (["*** Delete File: customers.csv"], True),
        (["*** Update File: customers.csv", "*** Move to: /tmp/a.csv"], True),
        (["*** Update File: a.json", "*** Move to: .claude/settings.json"], True),
        (["*** Add File: a.py", "+x", "*** Update File: .env"], True),
        (["*** Add File: a.py", "+x", "  *** Add File: ../blog/a.py  \r"], True),
        (["*** Add File: a.py", "+x\r*** Add File: .env"], True),
        (["*** Add File: .env:a"], True),
        (["*** Copy File: a.py"], True),
        ([], True),
    ],
    ids=str,
)
def test_each_path_of_a_patch_is_judged(lines: list[str], asks: bool) -> None:
    """It makes no difference whether the patch comes through a tool or through the shell."""
    heredoc = "\n".join(["apply_patch <<'END'", "*** Begin Patch", *lines, "*** End Patch", "END"])
    assert [*list_asks(patch(*lines)), *list_asks(heredoc)] == [asks, asks]


def test_a_file_that_a_patch_has_added_is_the_conversations_own() -> None:
    """Running it asks, and deleting it does not."""
    added = patch("*** Add File: a.py", "+x")
    assert list_asks(added, "python a.py", patch("*** Delete File: a.py")) == [False, True, False]


@pytest.mark.parametrize("arguments", [{"path": ".env", "file_path": "a.py"}, {"file_path": "a.py"}, "a.py"], ids=str)
def test_a_call_that_could_be_misread_is_no_shared_tool(arguments: Any) -> None:
    """The gate would otherwise judge `a.py`, while the tool opens another file."""
    assert to_shared_call("x", TOOLS, "view", arguments) == ("x_view", arguments)


def test_a_reviewers_edit_is_translated_back_or_refused() -> None:
    """An edit of a patch's path would leave the patch itself unchanged."""
    assert to_own_arguments("x", TOOLS, "view", ("Read", {"file_path": "b.py"})) == {"path": "b.py"}
    assert to_own_arguments("x", TOOLS, "patch", ("Edit", {"file_path": "b.py", "patch": "*** Update File: a"})) is None


def test_only_a_missing_path_is_filled_in() -> None:
    """Other commands keep their arguments."""
    lines = ["policy impact --traces", "policy suggest --traces a --json", "worker -- x --traces"]
    assert [" ".join(add_default_traces(line.split())) for line in lines] == [f"{lines[0]}=auto", *lines[1:]]


@pytest.mark.parametrize(
    "path",
    [
        ".codex/hooks.json",
        "~/.gemini/extensions/a/b",
        ".github/hooks/a.json",
        "opencode.jsonc",
        ".opencode/plugins/a.js",
    ],
)
def test_a_change_that_could_turn_hooks_off_always_asks(path: str) -> None:
    """So does the start of another agent, which could be told to load no hooks."""
    assert list_asks(*[f"echo x > {path}"] * 2, *["opencode run --pure hello"] * 2) == [True] * 4
