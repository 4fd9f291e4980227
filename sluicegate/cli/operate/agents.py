"""The commands `sluicegate agents ...`, which add and list agents, issue their tokens, and report incidents.

For example, `sluicegate agents add support --owner maria` appends the agent to `agents.yaml`, creates its key file and
Kafka login, publishes the new entry, and prints a token for the agent API.

`agents level` is in `sluicegate/cli/approvals/autonomy.py`.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.admin.folder_record import Documents
from sluicegate.admin.policy_folder import (
    format_folder_argument,
    is_built_in,
    resolve_editable_folder,
    resolve_policy_folder,
)
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.control import parse_duration_sec
from sluicegate.cli.options import AsOperator, JsonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.acknowledgements import print_refusals
from sluicegate.files.names import ID
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

app = typer.Typer(
    no_args_is_help=True, help="Add agents, issue their tokens, set their autonomy levels and report incidents."
)

FolderOption = Annotated[
    str, Option("--policies", metavar="FOLDER", help="The policy folder. Default: the folder that `up` uses.")
]
OwnerOption = Annotated[
    str,
    Option(metavar="PERSON", help="The person who is responsible for the agent. The owner may not approve its jobs."),
]
PublicKeyOption = Annotated[
    str, Option(help="The agent's own Ed25519 public key in base64. Default: a new shared key.")
]
KafkaOption = Annotated[
    bool, Option("--kafka", help="Create the Kafka login now, even if the policy has more than 100 agents.")
]


@app.command()
def add(
    agent: Annotated[str, Argument(help="The agent's id.", show_default=False)],
    owner: OwnerOption = "",
    version: Annotated[str, Option(help="The agent's version.")] = "1",
    agent_class: Annotated[str, Option("--class", help="The agent's class, which rules can match.")] = "default",
    public_key: PublicKeyOption = "",
    kafka: KafkaOption = False,
    policies: FolderOption = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Add an agent, and create its token for the agent API, its Kafka login and its key file.

    The command adds an entry to `agents.yaml` and publishes that entry, but no other edits in the folder. The token
    works at once, unless the policy requires a sign-off. If the agent exists, only what is missing is created. In a
    policy with more than 100 agents, the Kafka login is created only when the agent first connects to Kafka.

    Example:
        sluicegate agents add billing-bot --owner ken
    """
    from sluicegate.admin import tokens
    from sluicegate.admin.active_policy import load_control_state, to_documents
    from sluicegate.admin.agents_file import add_agent_entry, lock_folder
    from sluicegate.admin.folder_cache import parse_folder
    from sluicegate.cli.operate.tokens import issue_token, print_access
    from sluicegate.infra.admin import list_agents
    from sluicegate.infra.plan.check import is_self_managed
    from sluicegate.policies.snapshot.load import read_folder
    from sluicegate.policies.snapshot.single_file import find_written_file

    out = Output(as_json)
    settings = load_settings()
    folder = _require_own_folder(settings, policies)
    key = {"kind": "ed25519", "public_key": public_key} if public_key else {"kind": "hmac"}
    entry: dict[str, Any] = {"id": agent, "owner": owner, "version": version, "key": key, "class": agent_class}
    with lock_folder(folder):
        state = None if tokens.is_kafka_down(settings) else load_control_state(settings)
        active_entry = _find_entry(to_documents(state.active), agent) if state and state.active else None
        if active_entry is not None and public_key and active_entry["key"] != key:
            raise BadInput(f"agent `{agent}` has another key in the active policy; edit its entry, and publish that")
        file = find_written_file(read_folder(folder), "agents.yaml")
        added, has_shared_key = add_agent_entry(settings, folder, file, active_entry or entry)
        key_file = _make_key(settings, agent) if has_shared_key else None
        bundle = parse_folder(settings, read_folder(folder))
        needs_login = kafka or not bundle.parts or agent in list_agents(settings)
        login = _make_login(settings, agent) if needs_login and is_self_managed(settings) else None
        if kafka and login is None:
            _make_password(settings, agent)
        remaining_step = None if active_entry else _publish_entry(out, settings, state, folder, bundle, agent, operator)
    needs_token = has_shared_key and not tokens.has_token(settings, agent)
    access = issue_token(out, settings, agent, operator) if needs_token else {}
    out.print_json(
        {
            "agent": agent,
            "file": str(folder / file),
            "added": added,
            "active": remaining_step is None,
            "key_file": None if key_file is None else str(key_file),
            "login": None if login is None else f"agent.{agent}",
            **access,
        }
    )
    out.say(f"{escape_line(agent)} {'added to' if added else 'is already in'} {folder / file}")
    _warn_of_other_owner(out, bundle, agent, owner)
    if key_file is not None:
        out.say(f"key file {key_file}; only an agent that uses Kafka directly needs it")
    out.say(_describe_login(settings, folder, agent, is_needed=needs_login, exists=login is not None))
    print_access(out, access)
    if remaining_step is not None:
        out.note(f"the gate does not accept {escape_line(agent)} yet: {remaining_step}")


def _warn_of_other_owner(out: Output, bundle: Bundle, agent: str, owner: str) -> None:
    existing = next(one for one in bundle.agents.agents if one.id == agent)
    if owner and existing.owner != owner:
        out.note(f"warning: its owner stays {escape_line(existing.owner)}; to change that, edit its entry and publish")


def _describe_login(settings: Settings, folder: Path, agent: str, *, is_needed: bool, exists: bool) -> str:
    from sluicegate.infra.plan.check import is_self_managed

    if not is_self_managed(settings):
        plan = f"sluicegate kafka plan{format_folder_argument(settings, folder, '--policies')} --only agent.{agent}"
        return f"to use Kafka directly it needs a login; `{plan}` prints the commands for Kafka's admin"
    if exists:
        return f"login agent.{agent}"
    if is_needed:
        return "its login will be created by the next `sluicegate up`"
    return "its Kafka login will be created when it is first needed; --kafka creates it now"


def _find_entry(documents: Documents, agent: str) -> dict[str, Any] | None:
    from sluicegate.admin.folder_sync import find_file

    entries = documents.get(find_file(documents, "agents"), {}).get("agents", ())
    return next((entry for entry in entries if entry["id"] == agent), None)


def _publish_entry(
    out: Output,
    settings: Settings,
    state: ControlState | None,
    folder: Path,
    written: Bundle,
    agent: str,
    operator: str,
) -> str | None:
    """Publish the folder's entry of an agent. Return what the user must still do, or None if the entry is active."""
    from sluicegate.admin.folder_sync import FolderSync, find_file
    from sluicegate.admin.prepare import add_keys_to_bundle
    from sluicegate.cli.policy.activation import publish_edit

    if state is None or state.active is None:
        return f"start `sluicegate up{format_folder_argument(settings, folder, '--policies')}`"
    sync = FolderSync(settings, state, folder, add_keys_to_bundle(settings, written))
    if sync.pending is not None:
        retry_advice = "" if _find_entry(sync.proposed or {}, agent) else "; then run this command again"
        return f"people must run `sluicegate policy sign-off {sync.pending.snapshot.name}`{retry_advice}"

    def edit(documents: Documents) -> Documents:
        if _find_entry(documents, agent):
            return documents
        file = find_file(documents, "agents")
        document = documents.get(file, {"agents": []})
        return {**documents, file: {**document, "agents": [*document["agents"], _find_entry(sync.written, agent)]}}

    bundle, result, _ = publish_edit(out, sync, edit, f"add agent {agent}", operator)
    if not print_refusals(out, result):
        raise typer.Exit(NEGATIVE)
    # Ask the policy whether a sign-off is needed: `result` says so only if a gate is running.
    verb = "proposed" if bundle.settings.sign_off else "published"
    out.say(f"{verb} {bundle.snapshot_name}: the active policy with this agent")
    return f"people must run `sluicegate policy sign-off {bundle.snapshot_name}`" if bundle.settings.sign_off else None


@app.command()
def token(
    agent: Annotated[str, Argument(help="The agent's id.", show_default=False)],
    *,
    user: Annotated[
        str | None,
        Option(
            metavar="ID",
            help="Issue the token for this end user. --list, --replace and --revoke then apply only to their tokens.",
        ),
    ] = None,
    list_only: Annotated[bool, Option("--list", help="List the agent's tokens without issuing a new one.")] = False,
    revoke: Annotated[
        bool, Option("--revoke", help="Revoke all of the agent's tokens, or the one with --id, and issue no new one.")
    ] = False,
    token_id: Annotated[
        str | None, Option("--id", metavar="ID", help="With --revoke: the id that --list shows.")
    ] = None,
    replace: Annotated[bool, Option("--replace", help="Revoke the agent's other tokens, as after a leak.")] = False,
    expires: Annotated[
        str,
        Option(metavar="TIME", help="How long the token is valid, such as `30m`, `12h` or `90d`. Default: forever."),
    ] = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Issue, list or revoke the tokens with which an agent calls the agent API.

    An agent can have up to 100 tokens, and a new one leaves the others valid. A revoked token stops working within a
    second. A new token is printed only once, because Sluicegate stores only its hash. A token with --user reaches only
    that user's jobs. Tokens without a user separate nobody.

    Example:
        sluicegate agents token deployer --expires 90d
    """
    from sluicegate.cli.operate.tokens import issue_token, list_tokens, print_access, revoke_tokens
    from sluicegate.streams.keys.folder import load_agent_signer

    out, settings = Output(as_json), load_settings()
    if list_only + revoke + (replace or bool(expires)) > 1 or (token_id is not None and not revoke):
        raise BadInput("give either --list, or --revoke with or without --id, or the options of a new token")
    if user is not None and not re.fullmatch(ID, user):
        raise BadInput(f"`{escape_line(user)}` is not a valid user; use 1 to 200 ASCII characters without spaces")
    if revoke:
        revoke_tokens(out, settings, agent, operator, token_id, user)
        out.print_json({"agent": agent, "token": None})
        whose = "" if user is None else f" for {user}"
        out.say(f"{escape_line(agent)} has no token{whose} now" if token_id is None else f"token {token_id} is revoked")
        return
    if list_only:
        _print_tokens(out, agent, [one for one in list_tokens(settings, agent) if user in (None, one["user"])])
        return
    load_agent_signer(settings, agent)  # fails early if the agent has no key, which the agent API signs with
    expires_at_ms = wall_clock.now_ms() + parse_duration_sec(expires) * 1000 if expires else None
    access = issue_token(out, settings, agent, operator, expires_at_ms, replaces=replace, user=user)
    out.print_json({"agent": agent, **access, **({"expires_at_ms": expires_at_ms} if expires_at_ms else {})})
    print_access(out, access)


def _print_tokens(out: Output, agent: str, tokens: list[dict[str, Any]]) -> None:
    out.print_json({"agent": agent, "tokens": tokens})
    rows = [
        (
            one["id"],
            format_time(one["issued_at_ms"]),
            one["by"],
            format_time(one["expires_at_ms"]) if one["expires_at_ms"] else "never",
            one["user"] or "",
        )
        for one in tokens
    ]
    out.print_table(("id", "issued", "by", "expires", "user"), rows, empty=f"{escape_line(agent)} has no token")


def _require_own_folder(settings: Settings, named: str) -> Path:
    if is_built_in(resolve_policy_folder(settings, named)):
        raise BadInput(
            "the built-in policies cannot be edited; write your own with `sluicegate policy new`, and name the folder "
            "with --policies or the setting `policies`"
        )
    folder = resolve_editable_folder(settings, named)
    if not folder.is_dir():
        raise BadInput(f"`{folder}` is not a folder of policies; give one with --policies")
    return folder


def _make_key(settings: Settings, agent: str) -> Path:
    from sluicegate.streams.keys import folder as keys

    keys.make_master(settings)
    keys.create_agent_key(settings, agent)
    return keys.get_keys_dir(settings) / f"agent.{agent}.key"


def _make_login(settings: Settings, agent: str) -> str | None:
    """Create the login on the broker; None when no broker is running."""
    from sluicegate.admin.ownership import check_owns_tenant
    from sluicegate.infra.admin import add_agent_login

    try:
        check_owns_tenant(settings)  # otherwise the real agent would lose its password
        add_agent_login(settings, agent)
    except Unavailable:
        return None
    return agent


def _make_password(settings: Settings, agent: str) -> None:
    """Give the agent a password, so that the next `up` or `kafka plan` includes its login."""
    from sluicegate.infra.plan.check import make_passwords
    from sluicegate.infra.plan.desired import plan_tenant
    from sluicegate.streams.keys.logins import resolve_login

    make_passwords(settings, plan_tenant(settings, [agent]).filter_logins([resolve_login(settings, f"agent.{agent}")]))


@app.command()
def incident(
    agent: Annotated[str, Argument(help="The agent's id.", show_default=False)],
    kind: Annotated[str, Option(help="The kind of incident, such as `safety`.", show_default=False)],
    note: Annotated[str, Option(help="A description of what happened.", show_default=False)],
    job: Annotated[str, Option(help="The id of the job in which the incident happened.")] = "",
    monitor: Annotated[
        str, Option("--as", envvar="SLUICEGATE_AS_MONITOR", help="The monitor whose key signs the report.")
    ] = "monitor",
    as_json: JsonOption = False,
) -> None:
    """Report an incident that an agent caused.

    If the policy lists `safety_incident` under `demotion_triggers`, the agent's autonomy level drops at once.

    Example:
        sluicegate agents incident deployer --kind safety --note "deployed during the freeze"
    """
    from sluicegate.clients.monitor import Monitor

    out = Output(as_json)
    with Monitor(load_settings(), monitor) as client:
        incident_id = client.report(agent, kind, note, job or None)
    out.print_json({"incident_id": incident_id, "agent": agent, "kind": kind, "job": job or None, "monitor": monitor})
    out.say(f"recorded incident {incident_id} of {escape_line(agent)}")
    out.suggest(f"sluicegate agents level {agent} --wait 10")


@app.command("list")
def list_(policies: FolderOption = "", as_json: JsonOption = False) -> None:
    """List the agents in the policy folder, and show whether each has a key file and a Kafka login on this host."""
    from sluicegate.admin.folder_cache import parse_folder
    from sluicegate.policies.snapshot.load import read_folder
    from sluicegate.streams.keys.folder import get_keys_dir
    from sluicegate.streams.keys.logins import load_logins, resolve_login

    out = Output(as_json)
    settings = load_settings()
    logins = load_logins(settings.logins_path)
    bundle = parse_folder(settings, read_folder(resolve_policy_folder(settings, policies)))
    rows = [
        {
            "agent": agent.id,
            "owner": agent.owner,
            "version": agent.version,
            "class": agent.agent_class,
            "key": agent.key.kind,
            "key_file": (get_keys_dir(settings) / f"agent.{agent.id}.key").exists(),
            "login": resolve_login(settings, f"agent.{agent.id}") in logins,
        }
        for agent in bundle.agents.agents
    ]
    out.print_json(rows)
    out.print_table(
        ("agent", "owner", "version", "class", "key", "key file", "login"),
        [[("yes" if value else "no") if isinstance(value, bool) else value for value in row.values()] for row in rows],
        empty="there are no agents",
    )
    out.suggest("sluicegate agents add ID --owner PERSON")
