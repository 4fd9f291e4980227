"""The commands `init`, `enrol`, `revoke` and `members`, for running Sluicegate on several hosts.

    sluicegate init                                      # on the first host: prepare the tenant
    sluicegate enrol gate gate-1                         # write gate-1.yaml, with the secrets of the new host
    SLUICEGATE_CONFIG=gate-1.yaml sluicegate run gate    # on the new host
    sluicegate revoke gate gate-1

`sluicegate/admin/enrolment.py` decides what goes into the file. See docs/operations/hosts.md.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
from typer import Argument, Option

from sluicegate.admin.commands import send_and_wait
from sluicegate.admin.policy_folder import quote_path
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import AsOperator, JsonOption, PreferOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.acknowledgements import print_refusals
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.services import SERVICES
from sluicegate.streams.contract.topics import DEFAULT_POOL
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ROLES: Final = ("agent", "worker", "reviewer", "tickets", "operator", "auditor", *SERVICES)


def _parse_role(text: str) -> str:
    if text not in ROLES:
        raise typer.BadParameter(f"`{text}` is no role; use one of {', '.join(ROLES)}")
    return text


RoleArgument = Annotated[
    str,
    Argument(
        metavar="ROLE", callback=_parse_role, help="agent, worker, reviewer, tickets, operator, auditor, or a process."
    ),
]
FIRST_COMMANDS: Final = {
    "agent": "python your_agent.py",
    "worker": "python your_worker.py",
    "reviewer": "sluicegate approvals list",
    "tickets": "python your_service.py",
    "operator": "sluicegate control show",
    "auditor": "sluicegate verify",
}


def init(
    policies: Annotated[str, Option(metavar="FOLDER", help="The policy folder. It is remembered.")] = "",
    prefer: PreferOption = None,
    as_json: JsonOption = False,
) -> None:
    """Prepare keys, topics, logins and the policy as `up` does, but start no process.

    Run it again after an upgrade, or when a policy names a new pool. It creates only what is missing.
    """
    from sluicegate.cli.operate.up import prepare_for_command

    out, settings = Output(as_json), load_settings()
    prepared = prepare_for_command(out, settings, policies, OPERATOR, prefer)
    if prepared.broker is not None:
        prepared.broker.stop()
    active, awaiting = prepared.activated.snapshot, prepared.activated.awaiting
    out.print_json({"tenant": settings.tenant, "policy_snapshot": active, "awaiting_sign_off": awaiting})
    out.say(
        f"tenant {settings.tenant} is prepared, policy {active}; its keys are in {settings.run_dir}, so back that up"
    )
    if awaiting:
        out.note(f"{awaiting} is proposed, not active: people must run `sluicegate policy sign-off {awaiting}`")
    out.suggest("sluicegate up" if settings.embedded else "sluicegate enrol gate gate-1")


def enrol(
    role: RoleArgument,
    name: Annotated[str, Argument(help="Your name for this host; for an agent or a person, their id.")],
    subject: Annotated[
        str,
        Option(
            "--for",
            "--pool",
            metavar="ID",
            help="For a worker, its pool. For an agent or a person, their id if it is not NAME.",
        ),
    ] = "",
    to: Annotated[Path | None, Option("--out", metavar="FILE", show_default="NAME.yaml", help="The new file.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Write the config file that a role needs on another host: addresses, its own login and key, and trusted keys."""
    from sluicegate.admin import enrolment
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.schemas.events import MemberEnrolled

    out, settings = Output(as_json), load_settings()
    settings.refuse_if_enrolled("enrol others")
    settings = enrolment.add_existing_pools(settings)
    subject = subject or {"worker": DEFAULT_POOL, "agent": name, "reviewer": name, "operator": name}.get(role, "")
    pending = enrolment.build_enrolment(settings, load_control_state(settings), role, name, subject)
    path = to or Path(f"{name}.yaml")
    enrolment.write_enrolment(pending, path)
    try:
        result = send_and_wait(
            out, settings, lambda client: client.change_member(MemberEnrolled, **pending.event), operator=OPERATOR
        )
        if not print_refusals(out, result) and result.refused:
            raise typer.Exit(NEGATIVE)  # noqa: TRY301  # so that the file is deleted, as after any failure
        login_made = enrolment.add_login(settings, pending)  # last, so that `revoke` can find every login
    except BaseException:
        path.unlink()  # this deletes the only copy of the host's key
        raise
    out.print_json(
        {"file": str(path), "member_id": pending.event["member_id"], "login": pending.login, "login_made": login_made}
    )
    out.say(f"enrolled {name} as {role}; {path} holds its secrets, so move it to its host and keep no copy")
    for note in pending.notes:
        out.note(note)
    if not login_made:
        out.note(f"its Kafka login does not exist yet; apply `sluicegate kafka plan --only {pending.login}`")
    out.suggest(f"SLUICEGATE_CONFIG={quote_path(Path(path.name))} {FIRST_COMMANDS.get(role, f'sluicegate run {role}')}")


def revoke(
    role: RoleArgument,
    name: Annotated[str, Argument(help="The name under which it was enrolled.")],
    reason: Annotated[str, Option(help="The reason, recorded in the log.")] = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Revoke an enrolled host: within a second its key is accepted nowhere.

    Its Kafka login loses its rights too. If others administer your Kafka, or you run this on an enrolled host, the
    login still works, and the command prints what remains to be done.

    Jobs that it submitted or granted before continue; `sluicegate control revoke` ends those.
    """
    from sluicegate.admin import enrolment
    from sluicegate.clients.operator import read_control_state

    out, settings = Output(as_json), load_settings()
    state = read_control_state(settings)
    member_ids = [key for key, member in state.members.items() if (member.role, member.name) == (role, name)]
    if not member_ids:
        raise BadInput(f"no {role} `{escape_line(name)}` was enrolled; `sluicegate members` shows the names")
    member_id = member_ids[-1]
    on_enrolled_host = settings.enrolment is not None
    if state.members[member_id].is_valid_at(None):
        _revoke(settings, operator, member_id, reason)
    # Remove the login even if the host was already revoked: an earlier call may have failed after writing to the log.
    script = "" if on_enrolled_host else enrolment.remove_login(settings, member_id, state.members[member_id])
    if read_control_state(settings).members[member_id].is_valid_at(None):
        raise BadInput(f"the revocation was refused, because the key of `{operator}` does not count; use another")
    out.print_json({"member_id": member_id, "login_removed": not (script or on_enrolled_host), "kafka_script": script})
    if script:
        out.note(f"revoked the key of the {role} {name}; its Kafka login works until an administrator runs this:")
    out.say(script or f"revoked the {role} {name}")
    if on_enrolled_host:
        out.note("its Kafka login works until you run the same command on the host that enrolled it")


def _revoke(settings: Settings, operator: str, member_id: str, reason: str) -> None:
    from sluicegate.clients.operator import Operator
    from sluicegate.schemas.events import MemberRevoked

    with Operator(settings, operator) as client:
        client.change_member(MemberRevoked, member_id, reason=reason or None)


def members(as_json: JsonOption = False) -> None:
    """List the enrolled hosts, and those that were revoked."""
    from sluicegate.clients.operator import read_control_state

    out, members_by_id = Output(as_json), read_control_state(load_settings()).members
    out.print_json({"members": members_by_id})
    rows = [
        (
            member.role,
            member.name,
            member.subject or None,
            key,
            format_time(member.enrolled_at_ms),
            _format_revoked(member.revoked_at_ms),
        )
        for key, member in members_by_id.items()
    ]
    out.print_table(("role", "name", "for", "id", "enrolled", "revoked"), rows, "nobody; see `sluicegate enrol --help`")


def _format_revoked(at_ms: int | None) -> str:
    return "no" if at_ms is None else format_time(at_ms)
