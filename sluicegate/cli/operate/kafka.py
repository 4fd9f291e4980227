"""`sluicegate kafka`: what a tenant needs in a Kafka that others administer, and whether it is there."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer
from typer import Option

from sluicegate.admin.policy_folder import resolve_policy_folder
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.operate.agents import FolderOption
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.infra.plan.desired import Plan
    from sluicegate.streams.settings import Settings

app = typer.Typer(no_args_is_help=True, help="Set up and check your own Kafka.")


@app.command()
def plan(
    policies: FolderOption = "",
    terraform: Annotated[bool, Option("--terraform", help="Print Terraform instead of commands.")] = False,
    only: Annotated[list[str] | None, Option(metavar="LOGIN", help="Only this login: `agent.ID`.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Print the topics, logins, ACLs and quotas of this tenant, as a script for Kafka's command-line tools.

    It does not connect to Kafka, and prints no password. Missing passwords are added to the logins file, where the
    script reads them.
    """
    from sluicegate.infra.plan.check import is_self_managed, make_passwords
    from sluicegate.infra.plan.render import render_script, render_terraform
    from sluicegate.streams.contract.topics import to_logical_name

    out = Output(as_json)
    settings, kafka_plan = _load_plan(policies)
    if only and terraform:
        raise BadInput("Terraform would remove what --only leaves out; print the whole plan")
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
    if settings.replication < 1 and kafka_plan.topics:
        out.note("warning: topics get the replicas of your Kafka's defaults; for production set `replication: 3`")
    out.say(text)
    topics = {name: topic._asdict() for name, topic in kafka_plan.topics.items()}
    out.print_json(
        {**kafka_plan._asdict(), "topics": topics, "rights": [right._asdict() for right in kafka_plan.rights]}
    )


@app.command()
def check(policies: FolderOption = "", as_json: JsonOption = False) -> None:
    """List how topics, logins and ACLs in Kafka differ from the plan. It needs no admin.

    Quotas are not compared. Exit code 1: something differs.
    """
    from sluicegate.infra.plan.check import find_gaps

    out = Output(as_json)
    settings, kafka_plan = _load_plan(policies)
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


def _load_plan(policies: str) -> tuple[Settings, Plan]:
    from sluicegate.admin.prepare import plan_for_bundle, read_bundle

    settings = load_settings()
    settings.refuse_if_enrolled("plan or check Kafka")
    return plan_for_bundle(settings, read_bundle(settings, resolve_policy_folder(settings, policies)))
