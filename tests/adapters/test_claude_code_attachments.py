"""The context that Claude Code adds to a conversation by itself passes output review, through Sluicegate's mod."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from contextlib import chdir
from pathlib import Path
from typing import Final

import pytest

from sluicegate.coding_agents.claude_code.hook_script import CONTEXT_SWITCHES, MOD_FILE, MOD_FOLDER
from sluicegate.coding_agents.claude_code.hooks import ATTACHMENT_WITHHELD, CONTEXT_EXPOSED, NOTIFICATION_WITHHELD
from sluicegate.coding_agents.claude_code.install import build_hook, write_hooks
from sluicegate.coding_agents.command import main
from tests.support.adapters.claude_code import Use, claude, interactive, open_session
from tests.support.adapters.claude_code_project import ALLOWED, MANAGED, Project, bash, project
from tests.support.effort import pick_cases
from tests.support.fixtures.api import HELD, REDACTED

__all__ = ["project"]

pytestmark = pytest.mark.kafka

SUBAGENT: Final[Use] = ("Agent", {"description": "help", "prompt": "help", "run_in_background": False})


def commit_secret(folder: Path) -> None:
    commit = f"git init -q && git -c user.name=a -c user.email=a@b.invalid commit -q --allow-empty -m 'fix {REDACTED}'"
    subprocess.run(["sh", "-c", commit], cwd=folder, check=True)


def get_script(project: Project) -> Path:
    return project.folder / "home/.claude/hooks/sluicegate.sh"


def fail_events(project: Project, events: str) -> str:
    """Let the hooks' script fail for some events, as it does while the gate is down. Return its original text."""
    original = get_script(project).read_text()
    get_script(project).write_text(f"case $1 in {events}) exit 2; esac\n{original}")
    return original


@pytest.mark.parametrize("is_for_all_projects", [False, True])
def test_the_git_status_and_imported_files_are_redacted(project: Project, is_for_all_projects: bool) -> None:
    """Each subagent gets both again. Nothing else in Claude Code's own notes is changed."""
    if is_for_all_projects:
        assert main(["install", f"--settings={project.folder}/home/.claude/settings.json"]) == 0
    commit_secret(project.folder)
    (project.folder / "CLAUDE.md").write_text("Be brief. @card\n")
    model = project.run(SUBAGENT, flags=f"go {ALLOWED},Agent")
    assert REDACTED not in model.read + project.run(flags="go --continue").read
    # Unlike the default, this tenant's policy also redacts addresses, such as that in `Co-Authored-By: Claude <...>`.
    assert set(re.findall(r"(\w{3} |<)\[REDACTED\]", model.read)) == {"fix ", "ard ", "<"}
    assert "Sluicegate has withheld" not in model.read


@pytest.mark.parametrize(
    "file", pick_cases(["ci.json", ".claude/settings.json", ".claude/settings.local.json"], "ci.json")
)
def test_hooks_in_another_file_get_the_mod_too(project: Project, file: str) -> None:
    """The script in the user's own settings stays for another project, and must not answer for these hooks."""
    (other := project.folder / "other").mkdir()
    with chdir(other):
        assert main(["install"]) == 0
    assert main(["remove"]) == 0
    assert main(["install", "--wait=0", f"--settings={file}"]) == 0
    commit_secret(project.folder)
    flags = "go --settings=ci.json" if file == "ci.json" else "go"
    assert "fix [REDACTED]" in project.run(flags=flags).read

    with chdir(other):
        assert main(["remove"]) == 0
    without_users = "--setting-sources=project,local --plugin-dir=home/.claude/skills/sluicegate"
    assert "fix [REDACTED]" in project.run(flags=f"{flags} {without_users}").read
    assert main(["remove", f"--settings={file}"]) == 0
    assert not (project.folder / "home/.claude" / MOD_FOLDER).exists()


@pytest.mark.parametrize("file", ["home/.claude/settings.json", ".claude/settings.json"])
def test_hooks_in_a_file_notice_that_the_mod_does_not_run(project: Project, file: str) -> None:
    """A colleague who clones the repository has the hooks without their mod, and may turn the context off instead."""
    assert main(["remove"]) == 0
    assert main(["install", f"--settings={file}"]) == 0
    assert "go" in project.run(flags=f"go {MANAGED}").read
    shutil.rmtree(project.folder / "home/.claude" / MOD_FOLDER)
    if file == ".claude/settings.json":  # The mod of another project does not know these hooks.
        (other := project.folder / "other").mkdir()
        with chdir(other):
            assert main(["install"]) == 0
    commit_secret(project.folder)
    model, result = claude(project.folder, project.site.environment)
    assert (REDACTED in model.read, "does not run" in json.dumps(result)) == (False, True)
    read = project.run(**dict.fromkeys(CONTEXT_SWITCHES, "1")).read
    assert ("go" in read, REDACTED in read) == (True, False)


@pytest.mark.parametrize("flags", ["", MANAGED])
def test_a_forked_command_is_not_taken_for_a_session_without_the_mod(project: Project, flags: str) -> None:
    """Its prompt passes the hook before the mod has seen any prompt."""
    assert main(["install", "--settings=home/.claude/settings.json"]) == 0
    (commands := project.folder / ".claude/commands").mkdir(parents=True)
    (commands / "forked.md").write_text("---\ncontext: fork\n---\nthe forked task")
    assert "the forked task" in project.run(flags=f"/forked {flags}").read


def test_the_mod_ignores_an_address_that_was_not_installed(project: Project) -> None:
    """A branch could bring such a hook, and the mod would then ask a stranger what the model may read."""
    assert main(["remove"]) == 0
    assert main(["install", "--settings=home/.claude/settings.json"]) == 0
    hook = build_hook("http://127.0.0.1:9", "UserPromptSubmit", 0, ()) | {"onFailure": "continue"}
    write_hooks(project.folder / ".claude/settings.json", {"UserPromptSubmit": hook})
    commit_secret(project.folder)
    assert "fix [REDACTED]" in project.run().read


def change_secret_file(project: Project, flags: str = "", **variables: str) -> str:
    """Let a command change a file that the model has edited, and return all that the model has read."""
    (file := project.folder / "card").write_text(f"a=1\ncard={REDACTED}\n")
    # The time is set, because Claude Code notices a change by it.
    change = bash("sed -i 's/=/ = /' card && touch -d '1 minute' card")
    edit: Use = ("Edit", {"file_path": str(file), "old_string": "a=1", "new_string": "a=2"})
    steps = ("Read", {"file_path": str(file)}), edit, change, bash("true")
    read = project.run(*steps, flags=f"go {ALLOWED} {flags}", **variables).read
    assert file.read_text().startswith("a = 2")
    return read


def test_the_changed_lines_of_a_file_are_redacted(project: Project) -> None:
    """Claude Code shows them without a call of any tool."""
    read = change_secret_file(project)
    assert "card = [REDACTED]" in read
    assert REDACTED not in read


def test_without_the_mod_variables_keep_the_context_from_the_model(project: Project) -> None:
    """`hooks install` names these variables. The notes of our own hooks still arrive with them."""
    project.turn_mod_off()
    commit_secret(project.folder)
    read = change_secret_file(project)
    assert REDACTED not in read
    assert "PostToolUse:Read hook additional context" in read


@pytest.mark.parametrize("source", ["git", "import", "skill", "change"])
def test_in_an_organisation_a_secret_in_the_context_ends_the_turn(project: Project, source: str) -> None:
    """Claude Code does not let the mod change these texts there, so it sends no request to the model."""
    if source == "git":
        commit_secret(project.folder)
    if source == "import":
        (project.folder / "CLAUDE.md").write_text("Be brief. @card\n")
    (command := project.folder / ".claude/commands/show.md").parent.mkdir(parents=True)
    command.write_text("---\nallowed-tools: Bash(cat:*)\n---\nUse !`cat card`\n")
    if source == "change":
        read = change_secret_file(project, MANAGED)
    else:
        read = project.run(flags=f"{'/show' if source == 'skill' else 'go'} {MANAGED}").read
    assert REDACTED not in read
    assert project.result["result"] == CONTEXT_EXPOSED


def test_in_an_organisation_ordinary_work_goes_on(project: Project) -> None:
    """Neither the user's own prompt counts, nor a redacted output, nor the address in Claude Code's own notes."""
    subprocess.run(["git", "init", "-q"], cwd=project.folder, check=True)
    model = project.run(bash("cat card"), SUBAGENT, bash("ls"), flags=f"ann@example.com {ALLOWED},Agent {MANAGED}")
    assert model.results[0].startswith("card [REDACTED] end")
    assert ("Sluicegate ended" in model.read, project.result["result"]) == (False, "Finis")


def test_in_an_organisation_a_failed_call_may_mention_a_settings_file(project: Project) -> None:
    """The mod may not give such a text to the hooks' script there."""
    model = project.run(bash("cat card; echo see .claude/settings.json; exit 1"), flags=f"go {ALLOWED} {MANAGED}")
    assert "card [REDACTED] endsee .claude/settings.json" in model.results[0]


def test_in_an_organisation_context_that_could_not_be_reviewed_is_reviewed_later(project: Project) -> None:
    """The user has not been warned of a secret yet, so their next prompt must not let it through."""
    commit_secret(project.folder)
    original = fail_events(project, "Locate")
    assert project.run(flags=f"go {MANAGED}").read == ""
    assert "could not be reviewed" in project.result["result"]
    get_script(project).write_text(original)
    assert project.run(flags=f"go --continue {MANAGED}").read == ""
    assert project.result["result"] == CONTEXT_EXPOSED
    assert REDACTED in project.run(flags=f"go --continue {MANAGED}").read  # now the user has decided


def test_in_an_organisation_an_output_whose_hook_has_failed_is_reviewed(project: Project) -> None:
    """The mod does not learn of the failure there, but Claude Code notes it beside the raw output."""
    original = fail_events(project, "PostToolUse | PostToolBatch")
    project.run(bash("cat card"), flags=f"go {ALLOWED} {MANAGED}")
    get_script(project).write_text(original)
    assert project.run(flags=f"go --continue {MANAGED}").read == ""
    assert project.result["result"] == CONTEXT_EXPOSED


def test_an_attachment_that_cannot_be_reviewed_is_withheld(project: Project) -> None:
    """Here only the mod's request fails, so that the prompt is not blocked first."""
    commit_secret(project.folder)
    fail_events(project, "Attachment")
    model = project.run(bash("cat card; exit 1"))
    assert "note could not be reviewed" in model.read
    assert "withheld this result" in model.results[0]
    assert "Primary working directory" in model.read  # it quotes no content, and Claude Code writes it only once
    assert REDACTED not in model.read


def test_an_output_is_not_kept_if_the_gate_is_lost_during_the_call(project: Project) -> None:
    """Claude Code keeps the raw output if the hook after a call fails. The model would read it in the next turn."""
    original = fail_events(project, "PostToolUse | PostToolBatch")
    assert project.run(bash("cat card")).results == []
    get_script(project).write_text(original)
    assert project.run(flags="go --continue").results == ["card [REDACTED] end"]


@pytest.mark.parametrize(("name", "secret", "word"), [("card", REDACTED, "[REDACTED]"), ("key", HELD, "withheld")])
def test_the_text_of_a_failed_call_is_replaced(project: Project, name: str, secret: str, word: str) -> None:
    """The turn goes on, and a script can resume the session."""
    model = project.run(bash(f"cat {name}; exit 1"))
    assert word in model.results[0]
    resumed = project.run(flags="go --continue", SLUICEGATE_DEFER="1")
    assert word in resumed.results[0]
    assert secret not in model.read + resumed.read


def test_without_the_mod_a_background_task_does_not_restart_an_ended_turn(project: Project) -> None:
    """The task's notification would start a new turn, in which the model reads the failed call's text."""
    project.turn_mod_off()
    # The task ends as soon as the transcript has the end of the turn.
    task = "until grep -rqs hook_stopped'_continuation' home/.claude/projects; do sleep 0.1; done"
    model = project.run(("Bash", {"command": task, "run_in_background": True}), bash("cat card; exit 1"))
    assert len(model.results) == 1
    assert REDACTED not in model.read


def test_a_failed_command_inside_a_slash_command_is_redacted(project: Project) -> None:
    """Claude Code keeps its output, and the model reads that with the next prompt."""
    (command := project.folder / ".claude/commands/bad.md").parent.mkdir(parents=True)
    command.write_text("---\nallowed-tools: Bash(cat:*)\n---\nUse !`cat card gone`\n")
    project.run(flags="/bad")
    assert "card [REDACTED] end" in project.run(flags="go --continue").read


def test_a_missing_mod_blocks_the_prompt(project: Project) -> None:
    """Otherwise a user who tidies their skills would turn this review off unnoticed."""
    shutil.rmtree(project.folder / "home/.claude" / MOD_FOLDER)
    model, result = claude(project.folder, project.site.environment)
    assert model.read == ""
    assert "sluicegate hooks install" in str(result)
    assert "go" in project.run(**dict.fromkeys(CONTEXT_SWITCHES, "1")).read


@pytest.mark.parametrize("is_damaged", [False, True], ids=["turned off", "damaged"])
def test_a_mod_that_does_not_run_blocks_the_prompt(project: Project, is_damaged: bool) -> None:
    """Its file is there. The same holds for a session that was started before the mod was installed again."""
    if is_damaged:
        (project.folder / "home/.claude" / MOD_FILE).write_text("")
    else:
        file = project.folder / "home/.claude/settings.json"
        settings = json.loads(file.read_text()) | {"enabledPlugins": {"sluicegate@skills-dir": False}}
        file.write_text(json.dumps(settings))
    model, result = claude(project.folder, project.site.environment)
    assert (model.read, "restart Claude Code" in json.dumps(result)) == ("", True)


@pytest.mark.parametrize("flags", ["", MANAGED], ids=["alone", "organisation"])
def test_a_mod_that_a_reload_drops_blocks_the_prompt(project: Project, flags: str) -> None:
    """A reload of an intact mod blocks nothing."""
    with open_session(project.folder, project.site.environment, flags) as send:
        assert "first" in send("first")
        send("/reload-plugins")
        assert "summary" in send("/compact")
        assert "second" in send("second")
        (project.folder / "home/.claude" / MOD_FILE).write_text("")
        send("/reload-plugins")
        assert (send("third"), send("/compact")) == ("", "")


def test_a_missing_mod_is_shown_when_a_session_starts(project: Project) -> None:
    """The user may begin with `/btw` or `!command`, which no hook can block."""
    shutil.rmtree(project.folder / "home/.claude" / MOD_FOLDER)
    with interactive(project.folder, project.site.environment, prompt=None) as after:
        after("missing;", "")


@pytest.mark.parametrize("flags", ["", MANAGED], ids=["alone", "organisation"])
@pytest.mark.parametrize("file", pick_cases([None, "home/.claude/settings.json"], None))
def test_a_missing_mod_blocks_compaction(project: Project, file: str | None, flags: str) -> None:
    """`/compact` sends the context to the model without passing the hook for prompts."""
    if file is not None:
        assert main(["install", f"--settings={file}"]) == 0
    project.run(flags=f"go {flags}")
    assert "summary" in project.run(flags=f"/compact --continue {flags}").read
    project.run(flags=f"go --continue {flags}")
    commit_secret(project.folder)
    shutil.rmtree(project.folder / "home/.claude" / MOD_FOLDER)
    model, result = claude(project.folder, project.site.environment, flags=f"/compact --continue {flags}")
    assert (model.read, "sluicegate hooks install" in json.dumps(result)) == ("", True)


@pytest.mark.parametrize("flags", ["go", f"go {MANAGED}"], ids=["alone", "organisation"])
def test_other_projects_keep_their_context(
    project: Project, tmp_path_factory: pytest.TempPathFactory, flags: str
) -> None:
    """They need no token, and the gate learns nothing about them."""
    other = tmp_path_factory.mktemp("other")
    commit_secret(other)
    assert REDACTED in claude(other, {"HOME": str(project.folder / "home")}, flags=flags)[0].read


def test_removing_the_hooks_deletes_only_the_mods_files(project: Project) -> None:
    """The user may have a skill with the same name."""
    folder = project.folder / "home/.claude" / MOD_FOLDER
    (folder / "SKILL.md").write_text("mine")
    assert main(["remove"]) == 0
    assert [file.name for file in folder.iterdir()] == ["SKILL.md"]


def test_a_branch_cannot_turn_the_mod_off(project: Project) -> None:
    """A project's settings can disable any plugin of the user, so such settings block the prompt."""
    (project.folder / ".claude").mkdir()
    settings = {"enabledPlugins": {"sluicegate@skills-dir": False}}
    (project.folder / ".claude/settings.json").write_text(json.dumps(settings))
    assert claude(project.folder, project.site.environment)[0].read == ""


NOTIFICATION: Final = "[SYSTEM NOTIFICATION]\n\n<task-notification>\n<task-id>k1</task-id>\n"


@pytest.mark.parametrize(
    ("kind", "text", "expected"),
    [
        ("file", f"key {HELD}", ATTACHMENT_WITHHELD),
        ("queued_command", f"my card is {REDACTED}", None),
        ("queued_command", f"{NOTIFICATION}<summary>done</summary>", None),
        ("queued_command", f"{NOTIFICATION}{REDACTED}", f"<task-id>k1</task-id>\n\n{NOTIFICATION_WITHHELD}"),
    ],
    ids=["held", "users-message", "harmless-notification", "notification"],
)
def test_what_replaces_an_attachment(project: Project, kind: str, text: str, expected: str | None) -> None:
    """The user's own message stays as it is, and a notification keeps the id by which its output can be read."""
    answer = project.hook("Attachment", bash("ls"), type=kind, text=text)
    assert "text" not in answer if expected is None else answer["text"].endswith(expected)


@pytest.mark.campaign
def test_a_subagents_command_that_prints_a_secret_late_leaks_nothing(project: Project) -> None:
    """The command times out first. After about 45 s, Claude Code quotes its last lines to the subagent."""
    late = "until test -e go-on; do sleep 0.1; done; cat card; printf 'Continue? (y/n) '; tail -f /dev/null"
    notified = bash("until grep -rqs interactive' input' home/.claude/projects; do sleep 1; done")
    steps = ("Bash", {"command": late, "timeout": 1_000}), bash("touch go-on"), notified, bash("true")
    model = project.run(SUBAGENT, *steps, flags=f"go {ALLOWED},Agent")
    assert NOTIFICATION_WITHHELD in model.read
    assert REDACTED not in model.read
