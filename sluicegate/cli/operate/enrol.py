"""`sluicegate init`, `enrol`, `revoke` and `members`: every role on a host of its own."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer
from typer import Argument, Option

from sluicegate.admin.commands import send
from sluicegate.admin.policy_folder import quote_path
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import AsOperator, JsonOption, PreferOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.cli.policy.acknowledgements import say_refusals
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import when
from sluicegate.streams.contract.topics import DEFAULT_POOL
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

Role = Literal[
    "agent", "worker", "reviewer", "operator", "gate", "outputs", "desk", "workflows", "watch", "oversight", "notify",
    "keys", "projector", "web", "door",
]  # fmt: skip
RoleArgument = Annotated[Role, Argument(metavar="ROLE", help="agent, worker, reviewer, operator, or a process.")]
FIRST_USE: Final = {
    "agent": "python your_agent.py",
    "worker": "python your_worker.py",
    "reviewer": "sluicegate approvals list",
    "operator": "sluicegate control show",
}


def init(
    policies: Annotated[str, Option(metavar="FOLDER", help="The policy folder. It is remembered.")] = "",
    prefer: PreferOption = None,
    as_json: JsonOption = False,
) -> None:
    """Prepare keys, topics, logins and the policy as `up` does, but start no process.

    Run it again after an upgrade, or when a policy names a new pool. What exists stays.
    """
    from sluicegate.cli.operate.up import prepare_for_command

    out, found = Output(as_json), settings()
    prepared = prepare_for_command(out, found, policies, OPERATOR, prefer)
    if prepared.broker is not None:
        prepared.broker.stop()
    active, awaiting = prepared.activated.snapshot, prepared.activated.awaiting
    out.result({"tenant": found.tenant, "policy_snapshot": active, "awaiting_sign_off": awaiting})
    out.say(f"tenant {found.tenant} is prepared, policy {active}; its keys are in {found.run_dir}, so back that up")
    if awaiting:
        out.note(f"{awaiting} is proposed, not active: people must run `sluicegate policy sign-off {awaiting}`")
    out.next("sluicegate up" if found.embedded else "sluicegate enrol gate gate-1")


def enrol(
    role: RoleArgument,
    name: Annotated[str, Argument(help="Your name for this host; for an agent or a person, their id.")],
    subject: Annotated[
        str, Option("--for", "--pool", metavar="ID", help="The pool of a worker; the agent or person, if not NAME.")
    ] = "",
    to: Annotated[Path | None, Option("--out", metavar="FILE", show_default="NAME.yaml", help="The new file.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Write the one file that a role needs on another host: addresses, its own login and key, and whom it trusts."""
    from sluicegate.admin import enrolment
    from sluicegate.admin.active_policy import control_state
    from sluicegate.schemas.events import MemberEnrolled

    out, found = Output(as_json), settings()
    found.refuse_if_enrolled("enrol others")
    found = enrolment.with_all_pools(found)
    subject = subject or {"worker": DEFAULT_POOL, "agent": name, "reviewer": name, "operator": name}.get(role, "")
    new = enrolment.drafted(found, control_state(found), role, name, subject)
    path = to or Path(f"{name}.yaml")
    enrolment.write(new, path)
    try:
        obeyed = send(out, found, lambda by: by.change_member(MemberEnrolled, **new.event), operator=OPERATOR)
        if not say_refusals(out, obeyed) and obeyed.refused:
            raise typer.Exit(NEGATIVE)  # noqa: TRY301  # the file must go, as after any other failure
        made = enrolment.add_login(found, new)  # last, so that there is no login that `revoke` cannot name
    except BaseException:
        path.unlink()  # nobody has its key then
        raise
    out.result({"file": str(path), "member_id": new.event["member_id"], "login": new.login, "login_made": made})
    out.say(f"enrolled {name} as {role}; {path} holds its secrets, so move it to its host and keep no copy")
    for note in new.notes:
        out.note(note)
    if not made:
        out.note(f"its Kafka login does not exist yet; apply `sluicegate kafka plan --only {new.login}`")
    out.next(f"SLUICEGATE_CONFIG={quote_path(Path(path.name))} {FIRST_USE.get(role, f'sluicegate run {role}')}")


def revoke(
    role: RoleArgument,
    name: Annotated[str, Argument(help="The name under which it was enrolled.")],
    reason: Annotated[str, Option(help="Why; it stays in the log.")] = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """End an enrolment: within a second its key counts nowhere, and its Kafka login has no rights.

    Jobs that it submitted or granted before go on; `sluicegate control revoke` ends those.
    """
    from sluicegate.admin import enrolment
    from sluicegate.clients.operator import folded_control

    out, found = Output(as_json), settings()
    state = folded_control(found)
    named = [key for key, each in state.members.items() if (each.role, each.name) == (role, name)]
    if not named:
        raise BadInput(f"no {role} `{escape_line(name)}` was enrolled; `sluicegate members` shows the names")
    member_id, elsewhere = named[-1], found.enrolment is not None
    if state.members[member_id].counts(None):
        _revoke(found, operator, member_id, reason)
    # Also for one that is revoked already: an earlier call may have got no further than the log.
    script = "" if elsewhere else enrolment.remove_login(found, member_id, state.members[member_id])
    if folded_control(found).members[member_id].counts(None):
        raise BadInput(f"the revocation was refused, because the key of `{operator}` does not count; use another")
    out.result({"member_id": member_id, "login_removed": not (script or elsewhere), "kafka_script": script})
    if script:
        out.note(f"revoked the key of the {role} {name}; its Kafka login works until an administrator runs this:")
    out.say(script or f"revoked the {role} {name}")
    if elsewhere:
        out.note("its Kafka login works until you run the same command on the host that enrolled it")


def _revoke(found: Settings, operator: str, member_id: str, reason: str) -> None:
    from sluicegate.clients.operator import Operator
    from sluicegate.schemas.events import MemberRevoked

    with Operator(found, operator) as speaking:
        speaking.change_member(MemberRevoked, member_id, reason=reason or None)


def members(as_json: JsonOption = False) -> None:
    """List the enrolled hosts, and those that were revoked."""
    from sluicegate.clients.operator import folded_control

    out, found = Output(as_json), folded_control(settings()).members
    out.result({"members": found})
    rows = [
        (each.role, each.name, each.subject or None, key, when(each.enrolled_at_ms), _ended(each.revoked_at_ms))
        for key, each in found.items()
    ]
    out.table(("role", "name", "for", "id", "enrolled", "revoked"), rows, "nobody; see `sluicegate enrol --help`")


def _ended(at_ms: int | None) -> str:
    return "no" if at_ms is None else when(at_ms)
