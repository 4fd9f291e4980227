"""The commands `sluicegate kafka ...`, for a Kafka in which Sluicegate has no admin login.

    sluicegate kafka plan > setup.sh    # the topics, logins, rights and quotas, for Kafka's administrator to apply
    sluicegate kafka check              # what still differs from that plan
    sluicegate kafka asyncapi           # a description of the topics and events

The plan is computed, rendered and checked in `infra/plan`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Final

import typer
from typer import Option

from sluicegate.admin.policy_folder import resolve_policy_folder
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.agents import FolderOption
from sluicegate.cli.options import JsonOption, LoadOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.infra.plan.desired import Plan
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

LOG_WAIT_SEC_MAX: Final = 10.0
"""How long `plan` and `check` wait for Kafka before they continue without reading the log."""

app = typer.Typer(no_args_is_help=True, help="Set up and check your own Kafka.")


@app.command()
def plan(
    policies: FolderOption = "",
    terraform: Annotated[
        bool, Option("--terraform", help="Print a Terraform configuration instead of a script.")
    ] = False,
    only: Annotated[
        list[str] | None, Option(metavar="LOGIN", help="Print only the part for this login, such as `agent.deployer`.")
    ] = None,
    jobs_per_sec: LoadOption = None,
    as_json: JsonOption = False,
) -> None:
    """Print a script that creates this tenant's Kafka topics, logins, ACLs and quotas.

    The script uses Kafka's command-line tools. This command changes nothing in Kafka and prints no password. It adds
    missing passwords to the logins file, from which the script reads them. If the tenant has already started, the plan
    includes the enrolled hosts.
    """
    from sluicegate.infra.plan.check import is_self_managed, make_passwords
    from sluicegate.infra.plan.render import render_script, render_terraform
    from sluicegate.streams.contract.topics import to_logical_name

    out = Output(as_json)
    settings, kafka_plan = _load_plan(out, policies, only or (), jobs_per_sec)
    if only and terraform:
        raise BadInput(
            "--only cannot be used for Terraform, which would remove everything that is left out; print the whole plan"
        )
    if only:
        users = {to_logical_name(settings.tenant, login): login for login in kafka_plan.logins}
        if unknown := [user for user in only if user not in users]:
            raise BadInput(f"the plan has no login `{unknown[0]}`; choose from {', '.join(users)}")
        kafka_plan = kafka_plan.filter_logins(users[user] for user in only)
    text = render_terraform(kafka_plan) if terraform else render_script(kafka_plan)
    if is_self_managed(settings):
        out.note("no passwords were made: without `bootstrap`, or with a login `admin`, `up` sets up Kafka itself")
    elif count := make_passwords(settings, kafka_plan):
        out.note(f"new passwords in {settings.logins_path}: {count}; whoever applies the plan needs this file")
    for login in kafka_plan.without_password:
        out.note(
            f"warning: {settings.logins_path} lacks the password of the enrolled host `{login}`, so the script leaves "
            "its password as it is; for Terraform and `kafka check`, copy `enrolment.password` from that host's file"
        )
    if settings.replication < 1 and kafka_plan.topics:
        out.note("warning: topics get the replicas of your Kafka's defaults; for production set `replication: 3`")
    out.say(text)
    topics = {name: topic._asdict() for name, topic in kafka_plan.topics.items()}
    out.print_json(
        {**kafka_plan._asdict(), "topics": topics, "rights": [right._asdict() for right in kafka_plan.rights]}
    )


@app.command()
def check(policies: FolderOption = "", as_json: JsonOption = False) -> None:
    """Compare the topics, logins and ACLs in Kafka with the plan.

    The command needs no administrator's login, and does not compare quotas. The exit code is 1 if something differs.
    """
    from sluicegate.infra.plan.check import find_gaps

    out = Output(as_json)
    settings, kafka_plan = _load_plan(out, policies)
    differences = find_gaps(settings, kafka_plan)
    out.print_json([gap._asdict() for gap in differences])
    for gap in differences:
        out.say(escape_line(gap.text, 600))
    if differences:
        raise typer.Exit(NEGATIVE)
    out.say(
        f"as planned: {len(kafka_plan.topics)} topics, {len(kafka_plan.logins)} logins, {len(kafka_plan.rights)} rights"
    )
    out.suggest("sluicegate up")


@app.command()
def asyncapi(as_json: JsonOption = False) -> None:
    """Print this tenant's topics and events as an AsyncAPI 3 document, in YAML."""
    from importlib.metadata import version

    import yaml

    from sluicegate.streams.contract.asyncapi import build_asyncapi as document

    out, settings = Output(as_json), load_settings()
    spec = document(settings.tenant, settings.partitions, version("sluicegate"))
    out.print_json(spec)
    out.say(yaml.safe_dump(spec, sort_keys=False))


def _load_plan(
    out: Output, policies: str, only: Sequence[str] = (), jobs_per_sec: int | None = None
) -> tuple[Settings, Plan]:
    from sluicegate.admin.agent_logins import list_undecided_agents
    from sluicegate.admin.partitions import choose_partitions
    from sluicegate.admin.prepare import plan_for_bundle, read_bundle
    from sluicegate.policies.snapshot.agent_parts import FEW_AGENTS_MAX
    from sluicegate.policies.snapshot.compile import compile_bundle

    settings = load_settings()
    settings.refuse_if_enrolled("plan or check Kafka")
    bundle = read_bundle(settings, resolve_policy_folder(settings, policies))
    settings = choose_partitions(settings, jobs_per_sec, out)
    state = _read_enrolments(out, settings)
    undecided = list_undecided_agents(settings, compile_bundle(bundle), state)
    if len(undecided) > FEW_AGENTS_MAX and not only:
        out.note(
            f"the plan has no logins for {len(undecided)} agents, such as `{undecided[0]}`, because the agent API "
            "needs none; if an agent connects to Kafka itself, run `sluicegate agents add NAME --kafka` first"
        )
    named_agents = [login.removeprefix("agent.") for login in only if login.startswith("agent.")]
    return plan_for_bundle(settings, bundle, state, named_agents)


def _read_enrolments(out: Output, settings: Settings) -> ControlState | None:
    """Read the control state; None if there is no log yet. If the log cannot be read, warn and return None."""
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.streams.kafka.connection import await_broker
    from sluicegate.streams.keys import folder as keys
    from sluicegate.streams.keys.logins import AUDITOR_LOGIN, build_kafka_config

    if not keys.has_secret(settings, keys.MASTER):  # `init` and `up` make it before they write to the log
        return None
    try:
        await_broker(build_kafka_config(settings, AUDITOR_LOGIN), LOG_WAIT_SEC_MAX)
        return load_control_state(settings)
    except SluicegateError as error:  # the plan may be what Kafka needs before the log can be read
        out.note(
            f"warning: the log cannot be read ({escape_line(str(error), 300)}), so enrolled hosts are taken from "
            f"{settings.logins_path}; if that file is from a backup, run this again when the log can be read"
        )
        return None
