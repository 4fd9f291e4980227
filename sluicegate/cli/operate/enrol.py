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
from sluicegate.cli.operate.losses import warn_of_loss
from sluicegate.cli.options import AsOperator, JsonOption, LoadOption, PreferOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.acknowledgements import print_refusals
from sluicegate.files.atomic import delete_file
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
        raise typer.BadParameter(f"`{text}` is not a role; use one of {', '.join(ROLES)}")
    return text


RoleArgument = Annotated[
    str,
    Argument(
        metavar="ROLE",
        callback=_parse_role,
        help="The host's role: agent, worker, reviewer, tickets, operator, auditor, or a service such as gate.",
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
    policies: Annotated[
        str, Option(metavar="FOLDER", help="The policy folder. Later commands use the same folder by default.")
    ] = "",
    prefer: PreferOption = None,
    jobs_per_sec: LoadOption = None,
    as_json: JsonOption = False,
) -> None:
    """Create the keys, Kafka topics and logins and publish the policy, without starting any service.

    The command creates only what is missing. Run it again after an upgrade, or when the policy names a new worker pool.
    If the tenant exists and the run folder does not have its keys, the command fails and changes nothing.
    """
    from sluicegate.cli.operate.up import prepare_for_command

    out, settings = Output(as_json), load_settings()
    prepared = prepare_for_command(out, settings, policies, OPERATOR, prefer, jobs_per_sec)
    if prepared.broker is not None:
        prepared.broker.stop()
    active, awaiting = prepared.activated.snapshot, prepared.activated.awaiting
    out.print_json({"tenant": settings.tenant, "policy_snapshot": active, "awaiting_sign_off": awaiting})
    out.say(
        f"tenant {settings.tenant} is prepared, policy {active}; its keys are in {settings.run_dir}, so back that up"
    )
    if awaiting:
        out.note(f"{awaiting} is proposed, not active: people must run `sluicegate policy sign-off {awaiting}`")
    warn_of_loss(out, settings, prepared.loss)
    out.suggest("sluicegate up" if settings.embedded else "sluicegate enrol gate gate-1")


def enrol(
    role: RoleArgument,
    name: Annotated[str, Argument(help="A name for the host. For an agent, a person or a model, use their id.")],
    subject: Annotated[
        str,
        Option(
            "--for",
            "--pool",
            metavar="ID",
            help="For a worker, its pool. For an agent, a person or a model, their id if it differs from NAME.",
        ),
    ] = "",
    to: Annotated[
        Path | None, Option("--out", metavar="FILE", show_default="NAME.yaml", help="The file to create.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Write the settings file that another host needs to take on a role.

    The file contains the tenant's addresses, a Kafka login and a key for the host, and the public keys to trust. Move
    the file to the host, and set SLUICEGATE_CONFIG to its path there.

    Example:
        sluicegate enrol worker worker-1 --pool deploy
    """
    from sluicegate.admin import enrolment
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.schemas.events import MemberEnrolled

    out, settings = Output(as_json), load_settings()
    settings.refuse_if_enrolled("enrol others")
    settings = enrolment.add_existing_pools(settings)
    usual_subjects = {"worker": DEFAULT_POOL, **dict.fromkeys(("agent", "reviewer", "model", "operator"), name)}
    subject = subject or usual_subjects.get(role, "")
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
        delete_file(path)  # this deletes the only copy of the host's key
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
    name: Annotated[str, Argument(help="The name under which the host was enrolled.")],
    reason: Annotated[str, Option(help="Why you revoke the host. The reason is recorded in the log.")] = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Revoke an enrolled host. Its key stops working within a second.

    The host's Kafka login also loses its rights. If somebody else administers your Kafka, or if you run this command on
    an enrolled host, the login keeps working and the command prints the remaining steps.

    Jobs that the host has already submitted or granted continue. Use `sluicegate control revoke` for those jobs.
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
        raise BadInput(
            f"the revocation was refused, because the log does not accept the key of `{operator}`; run this as "
            "another operator"
        )
    out.print_json({"member_id": member_id, "login_removed": not (script or on_enrolled_host), "kafka_script": script})
    noun = "ticket system" if role == "tickets" else role
    if script:
        out.note(f"revoked the key of the {noun} {name}; its Kafka login works until an administrator runs this:")
    out.say(script or f"revoked the {noun} {name}")
    if on_enrolled_host:
        out.note("its Kafka login works until you run the same command on the host that enrolled it")


def _revoke(settings: Settings, operator: str, member_id: str, reason: str) -> None:
    from sluicegate.clients.operator import Operator
    from sluicegate.schemas.events import MemberRevoked

    with Operator(settings, operator) as client:
        client.change_member(MemberRevoked, member_id, reason=reason or None)


def members(as_json: JsonOption = False) -> None:
    """List the enrolled hosts, including revoked hosts."""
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
    out.print_table(
        ("role", "name", "for", "id", "enrolled", "revoked"), rows, "nobody is enrolled; see `sluicegate enrol --help`"
    )


def _format_revoked(at_ms: int | None) -> str:
    return "no" if at_ms is None else format_time(at_ms)
