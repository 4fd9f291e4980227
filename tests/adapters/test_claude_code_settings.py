"""Claude Code's settings file, and the first policy for its tools."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from sluicegate.cli.main import run
from sluicegate.coding_agents.claude_code.hooks import HOOK_OPERATIONS
from sluicegate.coding_agents.claude_code.install import EVENTS, PATH, build_hook, write_hooks
from sluicegate.coding_agents.command import main
from sluicegate.schemas.errors import BadInput

OURS = {event: build_hook("https://api.example/", event, 30, ()) for event in EVENTS}


def test_each_hook_is_an_operation_of_the_api() -> None:
    """An install without extras cannot import the agent API's list."""
    events = (*EVENTS, "Attachment", "Context", "PreEdit")  # the mod sends the last three
    assert [PATH + event for event in events] == [operation.path for operation in HOOK_OPERATIONS]


def test_what_is_in_the_settings_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A second install replaces the first, and `remove` leaves what was there before."""
    monkeypatch.setenv("CLAUDE_CONFIG_DIR", str(tmp_path / "home"))
    theirs, file = {"matcher": "Bash", "hooks": [{"type": "command", "command": "true"}]}, tmp_path / "settings.json"
    before = {"permissions": {"deny": ["WebFetch"]}, "hooks": {"PreToolUse": [theirs]}}
    file.write_text(json.dumps(before))
    file.chmod(0o640)
    write_hooks(file, {"PreToolUse": build_hook("https://old.example", "PreToolUse", 1, ())})
    write_hooks(file, OURS)
    assert json.loads(file.read_text())["hooks"]["PreToolUse"] == [theirs, {"hooks": [OURS["PreToolUse"]]}]
    assert main(["remove", f"--settings={file}"]) == 0
    assert (json.loads(file.read_text()), file.stat().st_mode & 0o777) == (before, 0o640)


@pytest.mark.parametrize("text", ["{", "[]", '{"hooks": {"Stop": [1]}}', '{"disableAllHooks": true}'])
def test_settings_that_would_not_work_are_left_alone(tmp_path: Path, text: str) -> None:
    """The user gets an error instead."""
    (file := tmp_path / "settings.json").write_text(text)
    with pytest.raises(BadInput, match="first"):
        write_hooks(file, OURS)
    assert file.read_text() == text


@pytest.mark.parametrize(("tool", "held"), [("read", False), ("todowrite", False), ("bash", True), ("future", True)])
def test_the_draft_only_observes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tool: str, held: bool
) -> None:
    """Everything runs. What changes something, or is unknown, would wait."""
    monkeypatch.chdir(tmp_path)
    assert run("policy draft --claude-code --policies mine".split()) == 0
    Path("call.yaml").write_text(
        f"{{job_id: j, payload: {{file_path: /a}}, agent_id: assistant, topic: job.coding.{tool}}}"
    )
    capsys.readouterr()
    run("policy explain --policies mine --intent call.yaml".split())
    reply = capsys.readouterr()
    assert ("ALLOW" in reply.out.partition("\n")[0], "only observed: REQUIRE_APPROVAL" in reply.out) == (True, held), (
        reply
    )
