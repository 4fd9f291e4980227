"""Prepare a project for `sluicegate dev`, and keep its active policy in step with its policy folder.

A tenant of `dev` differs from any other in two files of its run folder:

    dev/developer   who may confirm their own agent's jobs; each activation of a policy records this in the log
    dev/agent       the address of the agent API and one agent's token, which adapters find by themselves

`up` and `init` delete both with `end_development`. The log accepts a developer only in its first activation, so writing
the files again does not bring the right back.
"""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.adapters.dev_access import ACCESS_FILE
from sluicegate.admin.active_policy import compare_with_active, load_control_state, to_bundle
from sluicegate.admin.agents_file import lock_folder
from sluicegate.admin.draft_folder import get_user_name
from sluicegate.admin.folder_sync import FolderSync
from sluicegate.admin.policy_folder import has_policies, write_texts
from sluicegate.admin.pools import provide_pools_and_agents
from sluicegate.admin.prepare import activate_if_new, add_keys_to_bundle
from sluicegate.admin.tokens import TOKEN_PREFIX, TokenChange, change_tokens, resolve_api_url
from sluicegate.policies.changes.difference import WIDER_PREFIX
from sluicegate.policies.drafting.project import PROJECT_FILE, render_project_file
from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import WORKFLOW, token_sha256
from sluicegate.streams.keys.folder import get_keys_dir, write_private
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.streams.process.listening import is_loopback
from sluicegate.streams.settings import DEVELOPER_FILE
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.reporter import Reporter
    from sluicegate.streams.settings import Settings

_HOST_SETTINGS: Final = ("web_host", "api_host", "keys_host", "audit_host", "metrics_host")


def check_can_develop(settings: Settings) -> None:
    """Raise BadInput unless the tenant is on this machine only, and is new or was created by `dev`."""
    shared = [name for name in _HOST_SETTINGS if (host := getattr(settings, name)) and not is_loopback(host)]
    shared += ["bootstrap"] * (not settings.embedded) + ["clickhouse_dsn"] * bool(settings.clickhouse_dsn)
    if shared:
        raise BadInput(f"`sluicegate dev` is for this machine only; remove the setting `{shared[0]}`, or use `up`")
    if get_keys_dir(settings).exists() and not settings.read_developer():
        raise BadInput(
            f"the tenant in `{settings.run_dir}` is not one of `sluicegate dev`, so nobody may confirm their own "
            "agent's jobs there; start it with `sluicegate up`, or move that folder away to begin a new log"
        )


def begin_development(settings: Settings, folder: Path, out: Reporter) -> str:
    """Write a first policy if the folder has none, mark a new tenant, and return the developer's id.

    Raises PolicyFaults and BadInput if a new tenant's policy is invalid, or has no person who could be its developer.
    """
    developer = settings.read_developer()
    if not has_policies(folder) and not folder.is_file():
        write_texts(folder, {PROJECT_FILE: render_project_file(developer or get_user_name())})
        out.note(f"wrote {escape_line(str(folder / PROJECT_FILE))}")
    if not developer:
        developer = _choose_developer(parse_bundle(read_folder(folder)), folder)
        write_private(settings.run_dir / DEVELOPER_FILE, f"{developer}\n".encode())
    return developer


def _choose_developer(bundle: Bundle, folder: Path) -> str:
    owner = next((agent.owner for agent in bundle.agents.agents if not agent.id.startswith(WORKFLOW)), None)
    if owner is None:
        raise BadInput(f"the policy in `{folder}` has no agent; list one under `agents`, with you as its owner")
    if not any(person.id == owner and OPERATOR in person.roles for person in bundle.reviewers.people):
        raise BadInput(
            f"`sluicegate dev` logs you in as `{owner}`, who owns the first agent in `{folder}`; list `{owner}` under "
            f"`people` with `roles: [{OPERATOR}]`, or use `sluicegate up`"
        )
    return owner


def end_development(settings: Settings, out: Reporter) -> None:
    """Turn a tenant of `dev` into an ordinary one, from the next activation of a policy on. Others are left alone.

    That cannot be undone, so a user at a terminal is asked first. Raises BadInput if they decline.
    """
    if developer := settings.read_developer():
        effect = f"`sluicegate dev` has created the tenant in `{settings.run_dir}`, and cannot run it again after this"
        if out.ask(effect, "type `yes` to go on") not in (None, "yes"):
            raise BadInput("nothing was changed; to go on as before, run `sluicegate dev`")
        shutil.rmtree((settings.run_dir / DEVELOPER_FILE).parent)
        out.note(
            f"`sluicegate dev` has ended for this tenant: `{developer}` can no longer confirm their own agent's jobs, "
            "and agents need the variables that `sluicegate agents token NAME` prints"
        )


def provide_agent_access(settings: Settings, bundle: Bundle, out: Reporter) -> None:
    """Write the file in which adapters find the agent API and the token of the policy's first agent."""
    agent = next((one.id for one in bundle.agents.agents if not one.id.startswith(WORKFLOW)), None)
    path = settings.run_dir / ACCESS_FILE
    if agent is None:
        path.unlink(missing_ok=True)
        return
    token = path.read_text().partition("\n")[2].strip() if path.exists() else ""
    if load_control_state(settings).tokens.get(token_sha256(token)) != agent:
        token = TOKEN_PREFIX + secrets.token_hex(32)
        change_tokens(settings, agent, OPERATOR, TokenChange(token_sha256(token), keeps_others=True), out)
    write_private(path, f"{resolve_api_url(settings)}\n{token}\n".encode())


def needs_click(before: Bundle, after: Bundle, changes: Sequence[str]) -> bool:
    """Return whether a change may allow more, by its summary ``changes`` or by what that summary counts as harmless.

    Another title could get a harmful call confirmed, and another version of an agent ends its demotion.
    """

    def describe(bundle: Bundle) -> tuple[object, object]:
        titles = [(one.topics, one.title, one.stakes) for one in bundle.actions.actions if one.title or one.stakes]
        return titles, {agent.id: agent.version for agent in bundle.agents.agents}

    return any(change.startswith(WIDER_PREFIX) for change in changes) or describe(before) != describe(after)


class FolderWatcher:
    """Publishes the policy folder when it changes and only restricts, and says why if it does not.

    Args:
        settings: Those of a running tenant.
        folder: The policy folder.
        project_url: The page on which the developer applies a change that allows more.
        out: Gets the messages for the terminal.
    """

    def __init__(self, settings: Settings, folder: Path, project_url: str, out: Reporter) -> None:
        self._settings, self._folder, self._project_url, self._out = settings, folder, project_url, out
        self._handled: dict[str, str] | str | None = None
        self._last_read: dict[str, str] | str | None = None
        self._is_behind = False

    def run_once(self) -> None:
        """Handle a change, once the folder has stayed the same since the previous call. Raises Unavailable."""
        with lock_folder(self._folder if self._folder.exists() else Path()):
            previous, self._last_read = self._last_read, self._read()
            # An editor may be halfway through saving, and half a policy could look like a restriction.
            if previous is not None and self._last_read == previous != self._handled:
                self._handle(previous)
                self._handled = previous

    def _read(self) -> dict[str, str] | str:
        try:
            return read_folder(self._folder)
        except (PolicyFaults, PolicyUnreadable) as error:
            return str(error)

    def _handle(self, texts: dict[str, str] | str) -> None:
        """Apply the texts of the files, or report the error that `_read` has returned in their place."""
        errors = texts.splitlines() if isinstance(texts, str) else []
        try:
            if isinstance(texts, dict):
                self._apply(parse_bundle(texts))
        except PolicyFaults as error:
            errors = [f"{self._folder}/{fault}" for fault in error.faults if fault.severity == "error"]
        except BadInput as error:
            errors = [f"error: {error}"]
        if errors:
            self._is_behind = True
            for line in (*errors, "the last good policy stays active"):
                self._out.note(escape_line(line, 600))

    def _apply(self, written: Bundle) -> None:
        settings, out = self._settings, self._out
        bundle = add_keys_to_bundle(settings, written, make_keys=True)
        compile_bundle(bundle)
        for warning in written.warnings:
            out.note(escape_line(f"{self._folder}/{warning}", 600))
        state = load_control_state(settings)
        changes = compare_with_active(state, bundle, state.settings)["difference"]
        assert state.active is not None, "`dev` has activated a policy"
        if needs_click(to_bundle(state.active), bundle, changes):
            out.note(f"the changed policy may allow more, so it waits for your click at {self._project_url}")
            self._is_behind = True
            return
        provide_pools_and_agents(out, settings, state, bundle)
        result = activate_if_new(settings, state, bundle, self._folder, OPERATOR)
        FolderSync(settings, state, self._folder, bundle).record_published()
        if result.awaiting:
            out.note(f"{result.awaiting} is proposed; people must sign it off before it becomes active")
        elif result.command_id is not None or self._is_behind:
            out.note(f"the policy {result.snapshot} is active")
        self._is_behind = False
