"""`sluicegate kafka`: what a tenant needs in a Kafka that others administer, and whether it is there."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer
from typer import Option

from sluicegate.admin.policy_folder import policies_folder
from sluicegate.cli.configuration import settings
from sluicegate.cli.operate.agents import FolderOption
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import NEGATIVE, Output
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.infra.plan.wanted import Plan
    from sluicegate.streams.settings import Settings

app = typer.Typer(no_args_is_help=True, help="Set up and check your own Kafka.")


@app.command()
def plan(
    policies: FolderOption = "",
    terraform: Annotated[bool, Option("--terraform", help="Print Terraform instead of commands.")] = False,
    only: Annotated[list[str] | None, Option(metavar="LOGIN", help="Only this login: `agent.ID`.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Print the topics, logins, ACLs and quotas of this tenant, as a script of Kafka's own tools.

    It does not connect to Kafka, and prints no password. Missing passwords are added to the logins file, where the
    script reads them.
    """
    from sluicegate.infra.plan.check import administered, make_passwords
    from sluicegate.infra.plan.render import as_commands, as_terraform
    from sluicegate.streams.contract.topics import logical

    out = Output(as_json)
    found, wanted = _planned(policies)
    if only and terraform:
        raise BadInput("Terraform would remove what --only leaves out; print the whole plan")
    if only:
        users = {logical(found.tenant, login): login for login in wanted.logins}
        if unknown := [user for user in only if user not in users]:
            raise BadInput(f"the plan has no login `{unknown[0]}`; choose from {', '.join(users)}")
        wanted = wanted.only(users[user] for user in only)
    text = as_terraform(wanted) if terraform else as_commands(wanted)
    if administered(found):
        out.note("no passwords were made: without `bootstrap`, or with a login `admin`, `up` sets up Kafka itself")
    elif count := make_passwords(found, wanted):
        out.note(f"new passwords in {found.logins_path}: {count}; whoever applies the plan needs this file")
    if found.replication < 1 and wanted.topics:
        out.note("warning: topics get the replicas of your Kafka's defaults; for production set `replication: 3`")
    out.say(text)
    topics = {name: topic._asdict() for name, topic in wanted.topics.items()}
    out.result({**wanted._asdict(), "topics": topics, "rights": [right._asdict() for right in wanted.rights]})


@app.command()
def check(policies: FolderOption = "", as_json: JsonOption = False) -> None:
    """List how topics, logins and ACLs in Kafka differ from the plan. It needs no admin.

    Quotas are not compared. Exit code 1: something differs.
    """
    from sluicegate.infra.plan.check import gaps

    out = Output(as_json)
    found, wanted = _planned(policies)
    differences = gaps(found, wanted)
    out.result([gap._asdict() for gap in differences])
    for gap in differences:
        out.say(escape_line(gap.text, 600))
    if differences:
        raise typer.Exit(NEGATIVE)
    out.say(f"as planned: {len(wanted.topics)} topics, {len(wanted.logins)} logins, {len(wanted.rights)} rights")
    out.next("sluicegate up")


@app.command()
def asyncapi(as_json: JsonOption = False) -> None:
    """Print this tenant's topics and events as an AsyncAPI 3 document, in YAML."""
    from importlib.metadata import version

    import yaml

    from sluicegate.streams.contract.asyncapi import asyncapi as document

    out, found = Output(as_json), settings()
    made = document(found.tenant, found.partitions, version("sluicegate"))
    out.result(made)
    out.say(yaml.safe_dump(made, sort_keys=False))


def _planned(policies: str) -> tuple[Settings, Plan]:
    from sluicegate.admin.prepare import planned, read_bundle

    found = settings()
    found.refuse_if_enrolled("plan or check Kafka")
    return planned(found, read_bundle(found, policies_folder(found, policies)))
