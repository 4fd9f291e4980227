"""The command `sluicegate setup`, which puts all of a user's coding agents behind one gate, or undoes that.

Each step does only what is missing, so a second run repairs an installation or finishes one that was interrupted. The
hooks come last, because hooks without a working gate block every prompt. `coding_agents/common/own_gate.py` lists the
files.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
import tempfile
import time
from contextlib import chdir, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import typer
from typer import Option

from sluicegate.cli.configuration import load_settings, select_own_gate
from sluicegate.cli.operate import background, setup_older, setup_sandbox, setup_settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.coding_agents.common import own_gate
from sluicegate.coding_agents.common.own_gate import get_path
from sluicegate.files.atomic import make_folder
from sluicegate.policies.calls.coding_tools import SERVER
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.coding_agents.common.agent import CodingAgent
    from sluicegate.streams.settings import Settings

AGENT: Final = "assistant"
RULES_FILE: Final = f"{SERVER}.yaml"
REASONS_MAX: Final = 5
TOKEN_SEC_MAX: Final = 15.0
"""How long to wait until the agent API knows a new token. It may read the log a moment after the gate."""
_MODES: Final = {"enforce": "risky calls wait for you", "observe": "every call runs, and the gate only records"}
_CONFINE: Final = {"confine": "like enforce, and Claude Code runs tests and scripts in its sandbox"}
_MODE_LINE: Final = re.compile(r"""^mode: *["']?(\w+)["']?""", re.MULTILINE)
_NEEDS_YES: Final = "there is no terminal in which to ask you; add --yes to agree"


class _StepOutput(Output):
    """For the steps that are also commands of their own. Only `setup` itself prints a JSON document."""

    def print_json(self, value: Any) -> None:
        """Print nothing."""


def setup(
    mode: Annotated[
        Literal["enforce", "observe"] | None,
        Option(help="`enforce` holds risky calls, and `observe` only records. Default: as before, or else `enforce`."),
    ] = None,
    confine: Annotated[
        bool, Option("--confine", help="Run tests, builds and scripts in Claude Code's sandbox, in your projects.")
    ] = False,
    yes: Annotated[bool, Option("--yes", help="Do not ask.")] = False,
    remove: Annotated[
        bool, Option("--remove", help="Remove the hooks and stop the gate. The policy and the audit log are kept.")
    ] = False,
    delete_data: Annotated[
        bool, Option("--delete-data", help="With --remove, also delete the policy, the keys and the audit log.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Put all your coding agents behind one gate on this machine.

    The command finds your agents, shows what the policy would have asked in their past sessions, lists the files that
    it will change, and asks once. It then starts the gate and installs the hooks for all your projects. After a reboot,
    the hooks start the gate again. You can repeat the command to repair the hooks or to change the mode.

    Example:
        sluicegate setup
        sluicegate setup --mode observe --yes
        sluicegate setup --remove
    """
    if delete_data and not remove:
        raise BadInput("--delete-data needs --remove")
    if remove and (mode or confine):
        raise BadInput("--remove takes neither --mode nor --confine; leave one of them out")
    out = _StepOutput(as_json)
    try:
        if remove:
            result = _remove(out, yes=yes, deletes_data=delete_data)
        else:
            result = _install(out, mode, yes=yes, confines=confine)
    except OSError as error:
        raise Unavailable(f"a file cannot be read or written ({error}); correct that, and run this again") from None
    Output(as_json).print_json(result)


def _install(out: Output, mode: str | None, *, yes: bool, confines: bool) -> dict[str, Any]:
    from sluicegate.admin.tokens import resolve_api_url

    agents = _choose_agents(out)
    files = [file for agent in agents for file in agent.list_files()]
    out.say(f"found {', '.join(agent.title for agent in agents)}")
    is_new = not get_path(own_gate.POLICIES).exists()
    renamed = {} if is_new else setup_older.plan_policy()
    if not renamed and (is_new or not any(agent.read_connection() for agent in agents)):
        _preview(out)
    out.say("\nsetup will start a gate in the background, and create or change:")
    out.say("\n".join(f"  {escape_line(str(file), 500)}" for file in (get_path(), *files)))
    new_settings = setup_settings.plan(out)
    setup_older.announce(out, renames_topics=bool(renamed))
    has_claude = any(agent.name == "claude" for agent in agents)
    if confines and not has_claude:
        raise BadInput("--confine needs Claude Code behind this gate; leave it out")
    offered = setup_sandbox.offer(out, find_own_url(), is_chosen=confines) if has_claude else []
    if not yes:
        default = mode or ("enforce" if is_new else _read_mode(renamed))
        mode = _ask_for_mode(out, default, _MODES | (_CONFINE if offered and not confines else {}))
        if mode in _CONFINE:
            mode, confines = "enforce", True
    setup_older.write_policy(renamed)
    _write_gate_files(mode or "enforce", **new_settings)
    with select_own_gate():
        settings = load_settings(offline=setup_older.has_old_run_folder())
        settings.check_combinations()
        # The script comes first. Otherwise a hook could start the old version again, in the new run folder.
        _write_start_script(find_own_url() or resolve_api_url(settings))
        setup_older.set_run_folder_aside(out)
        setup_settings.stop_if_outdated(out, settings)
        with chdir(get_path()):  # the gate must not keep a project's folder in use
            background.start_detached(out, settings.run_dir, [])
        url = resolve_api_url(settings)  # it differs from the hooks' URL if the user has changed `api_port`
        mode, reviewer = _apply_mode(out, settings, mode)
        token = _provide_token(out, settings, url)
    for agent in agents:
        agent.install(url, token)
    _write_start_script(url)
    out.say(
        f"\ninstalled the hooks of {', '.join(agent.title for agent in agents)}; restart the sessions that are open"
    )
    out.say(f"the mode is {mode}: {_MODES[mode]}")
    problems = setup_sandbox.apply(out, url, token, offered if confines else []) if has_claude else []
    _print_login(out, settings, reviewer)
    problems += [f"{agent.title}: {problem}" for agent in agents if (problem := agent.find_problem())]
    if os.environ.get("SLUICEGATE_TOKEN", token) not in ("", token) and agents[0].name == "claude":
        problems.append("Claude Code would send SLUICEGATE_TOKEN instead of the stored token; unset that variable")
    for problem in problems:
        out.note(f"warning: {escape_line(problem, 1000)}")
    out.suggest("sluicegate status; `sluicegate setup --remove` undoes all this")
    names = [agent.name for agent in agents]
    return {"folder": str(get_path()), "url": url, "mode": mode, "agents": names, "problems": problems}


def _choose_agents(out: Output) -> list[CodingAgent]:
    """Return the agents that have no hooks for another gate. Raises BadInput if there are none."""
    from sluicegate.coding_agents.registry import AGENTS, find_agents

    if shutil.which("curl") is None:
        raise BadInput("the hooks need `curl`; install it")
    if not (found := find_agents()):
        names = ", ".join(f"`{agent.name}`" for agent in AGENTS.values())
        raise BadInput(f"no coding agent was found; install one of {names}, or add its folder to PATH")
    chosen, own_url = [], find_own_url()
    for agent in found:
        if (connection := agent.read_connection()) is None or connection.url == own_url:
            chosen.append(agent)
        else:
            advice = "to move it to this gate, first remove its hooks with `sluicegate hooks remove`"
            out.note(f"warning: {agent.title} stays with the gate at {escape_line(connection.url)}; {advice}")
    if not chosen:
        raise BadInput("all your coding agents have hooks for another gate; `sluicegate status` checks them")
    return chosen


def find_own_url() -> str | None:
    """Return the URL for which `setup` installs hooks; None if it has never run. Raises OSError."""
    from sluicegate.admin.tokens import get_api_endpoint_file

    for file in (get_path(own_gate.TOKEN_FILE), get_api_endpoint_file(_build_default_settings())):
        with suppress(FileNotFoundError):
            return file.read_text(encoding="utf-8").partition("\n")[0]
    return None


def _build_default_settings() -> Settings:
    """Return settings that name the run folder. This also works if the settings file is missing or damaged."""
    from sluicegate.streams.settings import Settings

    return Settings.model_construct(run_dir=get_path(own_gate.RUN_DIR))


def _draft(folder: Path) -> None:
    from sluicegate.admin.draft_folder import write_draft
    from sluicegate.coding_agents.draft import list_coding_tools

    spellings = _build_default_settings().list_run_dir_spellings()
    write_draft(folder, SERVER, list_coding_tools(), AGENT, run_folders=spellings)


def _preview(out: Output) -> None:
    """Print what the policy would have asked in the agents' past sessions."""
    from sluicegate.cli.policy.loading import load_policy
    from sluicegate.cli.policy.traces import judge_traces
    from sluicegate.coding_agents.trace_files import list_histories

    if out.as_json or not (histories := list_histories()):
        out.say("your agents have recorded no sessions on which to try the policy")
        return
    with tempfile.TemporaryDirectory() as folder:
        if not (policies := get_path(own_gate.POLICIES)).exists():
            _draft(policies := Path(folder))
        _, policy = load_policy(out, [policies])
    try:
        report = judge_traces(out, policy, histories, SERVER, AGENT).report
    except BadInput:
        out.say("your agents' past sessions could not be read, so the policy was not tried on them")
        return
    calls = f"{format_count(report.call_count, 'call')} in {format_count(report.runs, 'past session')}"
    out.say(f"of {calls}, the policy would have held {report.held:,}")
    out.say(
        f"you would have been asked {format_count(report.asked, 'time')}, if you approve for the whole conversation"
    )
    if reasons := [[count, text] for text, count in report.reasons.items()]:
        out.print_table(("calls", "commonest reasons"), reasons[:REASONS_MAX])


def _ask_for_mode(out: Output, default: str, choices: dict[str, str]) -> str:
    if not out.can_ask:
        raise BadInput(_NEEDS_YES)
    out.say("\n" + "\n".join(f"{name}: {meaning}" for name, meaning in choices.items()))
    answer = str(typer.prompt(f"type {' or '.join(choices)} to go on, or no to stop", default=default)).strip().lower()
    if answer in ("y", "yes"):
        return default
    if answer not in choices:
        out.note("nothing was changed")
        raise typer.Exit(NEGATIVE)
    return answer


def _read_mode(renamed: dict[str, str]) -> str:
    text = renamed.get(RULES_FILE) or (get_path(own_gate.POLICIES) / RULES_FILE).read_text(encoding="utf-8")
    found = _MODE_LINE.search(text)
    return found[1] if found else "enforce"


def _write_mode(mode: str) -> None:
    from sluicegate.admin.policy_folder import write_texts

    folder = get_path(own_gate.POLICIES)
    text, count = _MODE_LINE.subn(f"mode: {mode}", (folder / RULES_FILE).read_text(encoding="utf-8"), count=1)
    write_texts(folder, {RULES_FILE: text if count else f"{text}\nmode: {mode}\n"})


def _write_gate_files(first_mode: str, **new_settings: Any) -> None:
    """Write the settings, and the policy unless it exists."""
    make_folder(get_path())
    setup_settings.save(new_settings)
    if not get_path(own_gate.POLICIES).exists():
        _draft(get_path(own_gate.POLICIES))
        _write_mode(first_mode)


def _write_start_script(url: str) -> None:
    from sluicegate.coding_agents.common.install import write_file
    from sluicegate.infra.jars import CACHE_VARIABLE, get_cache_folder
    from sluicegate.streams.settings import CONFIG_VARIABLE

    variables = {
        **{name: os.environ[name] for name in ("JAVA_HOME", "LANG") if name in os.environ},
        "HOME": Path.home(),
        "PATH": "/usr/bin:/bin",
        CACHE_VARIABLE: get_cache_folder().absolute(),
        CONFIG_VARIABLE: get_path(own_gate.SETTINGS_FILE),
    }
    # Nobody watches this start, so it must neither publish a half-finished edit of the policy nor fail because of one.
    start = [sys.executable, "-P", "-m", "sluicegate", "up", "--detach", "--prefer", "active"]
    command = [*(f"{name}={value}" for name, value in variables.items()), *start]
    run_files = {"LOCK": background.LOCK_FILE, "READY": background.READY_FILE, "STOPPED": background.STOPPED_FILE}
    write_file(get_path(own_gate.START_SCRIPT), os.fsencode(own_gate.render_start_script(url, command, run_files)))


def _apply_mode(out: Output, settings: Settings, mode: str | None) -> tuple[str, str]:
    """Publish the mode if it is new, and no other edit. Return the active mode, and the name of a reviewer."""
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.admin.folder_record import Documents
    from sluicegate.admin.folder_sync import FolderSync, find_file
    from sluicegate.admin.prepare import read_bundle
    from sluicegate.cli.policy.acknowledgements import report_result
    from sluicegate.cli.policy.activation import describe_publication, publish_edit

    folder = get_path(own_gate.POLICIES)
    sync = FolderSync(settings, load_control_state(settings), folder, read_bundle(settings, folder))
    if RULES_FILE not in sync.active:
        raise BadInput(f"the active policy has no `{RULES_FILE}`; publish `{folder}` with `sluicegate policy publish`")
    active_mode = sync.active[RULES_FILE].get("mode", "enforce")

    def edit(documents: Documents) -> Documents:
        return documents | {RULES_FILE: {**documents[RULES_FILE], "mode": mode}}

    if mode not in (None, active_mode):
        bundle, result, fields = publish_edit(out, sync, edit, f"setup --mode {mode}", OPERATOR)
        if not result.refused:
            _write_mode(str(mode))
            active_mode = active_mode if result.awaiting else mode
        report_result(out, result, fields, describe_publication(bundle, result), fields["difference"])
    people = sync.active.get(find_file(sync.active, "reviewers"), {}).get("people", ())
    return str(active_mode), next((person["id"] for person in people), "NAME")


def _try_token(url: str, token: str) -> SluicegateError | None:
    """Return the error if the agent API does not accept a token."""
    from sluicegate.adapters.client import Client

    try:
        with Client(url, token) as api:
            api.tools()
    except SluicegateError as error:
        return error
    return None


def _provide_token(out: Output, settings: Settings, url: str) -> str:
    """Return the stored token if the gate accepts it, or else store a new one."""
    from sluicegate.cli.operate.tokens import issue_token
    from sluicegate.coding_agents.common.install import write_file

    if (token := own_gate.read_token(url)) and _try_token(url, token) is None:
        return token
    token = issue_token(out, settings, AGENT, OPERATOR)["token"]
    deadline = time.monotonic() + TOKEN_SEC_MAX
    while (error := _try_token(url, token)) is not None:
        if time.monotonic() > deadline:
            raise Unavailable(f"no hooks were installed, because their new token does not work: {error}")
        time.sleep(background.POLL_SEC)
    write_file(get_path(own_gate.TOKEN_FILE), f"{url}\n{token}\n".encode())
    return token


def _print_login(out: Output, settings: Settings, reviewer: str) -> None:
    from sluicegate.web.login_link import create_login_link

    command = f"`sluicegate reviewers login {escape_line(reviewer)}`"
    if out.can_ask:  # whoever has the link can approve calls, so it must not end up in a script's log
        out.say(f"to decide on held calls, log in to the web UI within 15 minutes; {command} prints a new link:")
        out.say(f"  {create_login_link(settings, reviewer)}")
    else:
        out.say(f"to decide on held calls, log in to the web UI with the link that {command} prints")


def _remove(out: Output, *, yes: bool, deletes_data: bool) -> dict[str, Any]:
    from sluicegate.coding_agents.claude_code.all_projects import ROOT
    from sluicegate.coding_agents.claude_code.install import read_projects, set_project
    from sluicegate.coding_agents.registry import AGENTS

    url, run_dir = find_own_url(), get_path(own_gate.RUN_DIR)
    if not own_gate.is_set_up() and not get_path(own_gate.SETTINGS_FILE).exists():
        out.say("there is nothing to remove, because `sluicegate setup` has not run for this user")
        return {"removed": [], "kept": None}
    agents = [agent for agent in AGENTS.values() if (found := agent.read_connection()) and found.url == url]
    titles = ", ".join(agent.title for agent in agents) or "no agent"
    setup_sandbox.warn_of_missing_projects(out, url)
    if not yes:
        data = ", and delete its policy and its audit log" if deletes_data else ""
        out.confirm(
            "remove", f"remove the hooks of {titles} and stop the gate{data}", "nothing was changed", _NEEDS_YES
        )
    setup_sandbox.clean_up_moved_projects()
    # Without the gate, their hooks would block every prompt. A main checkout can take the place of a deleted worktree.
    while folders := [one.folder for one in read_projects() if one.url == url and one.folder != ROOT]:
        set_project(Path(folders[0]), None)
    for agent in agents:
        agent.remove()
    background.stop_running(run_dir)
    if not deletes_data and (token := own_gate.read_token(url or "")):
        _revoke_token(out, token)
    for name in (own_gate.START_SCRIPT, own_gate.TOKEN_FILE, *([own_gate.SETTINGS_FILE] if deletes_data else [])):
        get_path(name).unlink(missing_ok=True)
    if deletes_data:
        setup_older.set_run_folder_aside(out)  # this version never deletes a log that it cannot read
    for folder in (run_dir, get_path(own_gate.POLICIES)) if deletes_data else ():
        with suppress(FileNotFoundError):
            shutil.rmtree(folder)
    for folder in (get_path(own_gate.START_SCRIPT).parent, get_path(), get_path().parent):
        with suppress(OSError):  # a folder stays if it has other files
            folder.rmdir()
    out.say(f"removed the hooks of {titles}, and stopped the gate; restart the sessions that are open")
    if deletes_data:
        out.say("deleted the policy and the audit log")
        if (old_runs := get_path(own_gate.OLD_RUNS)).exists():
            out.note(f"the logs and keys of older versions stay in {old_runs}; delete that folder yourself")
    else:
        out.say(f"the policy and the audit log stay in {get_path()}; add --delete-data to delete them")
    return {"removed": [agent.name for agent in agents], "kept": None if deletes_data else str(get_path())}


def _revoke_token(out: Output, token: str) -> None:
    """Make sure that a copy of the token does not work if the stopped gate is started again."""
    from sluicegate.admin.tokens import TokenChange, change_tokens
    from sluicegate.schemas.ids import TOKEN_ID_CHARS, token_sha256

    change = TokenChange(None, keeps_others=True, revokes=token_sha256(token)[:TOKEN_ID_CHARS])
    try:
        with select_own_gate():
            change_tokens(load_settings(), AGENT, OPERATOR, change, out)
    except SluicegateError as error:  # a damaged gate must not prevent its own removal
        out.note(f"warning: the token is deleted, but could not be revoked: {error}")
