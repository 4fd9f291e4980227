"""Render a plan as a shell script that calls Kafka's own tools, or as a Terraform module. Pure.

    >>> from sluicegate.infra.plan.desired import Topic
    >>> plan = Plan({"job.intents": Topic(3, 2, {})}, logins={}, rights=[], mechanism="SCRAM-SHA-256")
    >>> print(render_script(plan).splitlines()[-1])
    kafka kafka-topics.sh --create --if-not-exists --topic job.intents --partitions 3 --replication-factor 2

Neither output contains a password, so both can be reviewed and committed. They read the passwords from a logins file
when they are applied.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from shlex import quote
from typing import Final

from sluicegate.infra.acls import Right
from sluicegate.infra.plan.desired import SCRAM_ITERATIONS, Plan
from sluicegate.schemas.errors import BadInput

_SCRIPT: Final = """\
#!/bin/sh
# Made by `sluicegate kafka plan`. It can run again. It changes no topic that exists, and removes nothing.
# If all replicas can lose power together, also set log.flush.interval.messages=1 on the brokers.
"""
_PREAMBLE: Final = """\
set -eu
: "${BOOTSTRAP:?set it to host:port of a broker}"
: "${COMMAND_CONFIG:?set it to the client properties of an administrator}"
kafka() { tool=$1; shift; "$tool" --bootstrap-server "$BOOTSTRAP" --command-config "$COMMAND_CONFIG" "$@"; }"""
_LOGIN: Final = """\
: "${LOGINS_FILE:?set it to the JSON file of logins and passwords, one on each line}"
# A password goes through a pipe, because every user of this machine can see the arguments of a command.
login() {
  password=$(awk -F '"' -v login="$1" '$2 == login { print $4 }' "$LOGINS_FILE")
  : "${password:?there is none for $1 in $LOGINS_FILE}"
  printf '%s,password=%s\\n' "$2" "$password" |
    kafka kafka-configs.sh --alter --user "$1" --add-config-file /dev/stdin
}"""
_MODULE: Final = """\
# Made by `sluicegate kafka plan --terraform`. Configure the provider `kafka` in a file of your own.
# If all replicas can lose power together, also set log.flush.interval.messages=1 on the brokers.
terraform {
  required_providers {
    kafka = { source = "Mongey/kafka", version = "~> 0.13" }
  }
}

resource "kafka_topic" "sluicegate" {
  for_each           = local.topics
  name               = each.key
  partitions         = each.value.partitions
  replication_factor = each.value.replicas
  config             = each.value.config
  lifecycle {
    prevent_destroy = true         # the log is the evidence
    ignore_changes  = [partitions] # with more partitions, agents would lose their state
  }
}

resource "kafka_quota" "sluicegate" {
  for_each    = local.logins
  entity_type = "user"
  entity_name = each.key
  config      = each.value
}

resource "kafka_acl" "sluicegate" {
  for_each                     = { for right in local.rights : join(" ", right) => right }
  depends_on                   = [kafka_quota.sluicegate]
  acl_principal                = "User:${each.value[0]}"
  acl_operation                = each.value[1]
  resource_type                = each.value[2]
  resource_pattern_type_filter = each.value[3]
  resource_name                = each.value[4]
  acl_host                     = "*"
  acl_permission_type          = "Allow"
}
"""
_CREDENTIALS: Final = """\
variable "logins_file" {{
  type        = string
  description = "The JSON file of logins and passwords. Terraform keeps the passwords in its state."
}}

resource "kafka_user_scram_credential" "sluicegate" {{
  for_each         = local.logins
  username         = each.key
  scram_mechanism  = "{mechanism}"
  scram_iterations = {iterations}
  password         = sensitive(jsondecode(file(var.logins_file))[each.key])
}}
"""
_NON_SCRAM_NOTE: Final = "# Kafka stores only SCRAM logins. Create each login below where your brokers look it up."
_CONTINUATION: Final = " \\\n  "


def render_script(plan: Plan) -> str:
    """Render a plan as a POSIX shell script. A login gets its quotas first, so that it is never without them."""
    lines = [_SCRIPT + _PREAMBLE, _LOGIN if plan.scram else _NON_SCRAM_NOTE]
    for name, topic in plan.topics.items():
        size = f"--partitions {topic.partitions}"
        if topic.replicas > 0:
            size += f" --replication-factor {topic.replicas}"
        config = [f"--config {quote(f'{key}={value}')}" for key, value in topic.config.items()]
        create = f"kafka kafka-topics.sh --create --if-not-exists --topic {quote(name)} {size}"
        lines += ["", _CONTINUATION.join([create, *config])]
    for login, quotas in plan.logins.items():
        limits = ",".join(f"{key}={value}" for key, value in quotas.items())
        lines += [
            "",
            f"kafka kafka-configs.sh --alter --user {quote(login)}{_CONTINUATION}--add-config {quote(limits)}",
        ]
        if plan.scram and login not in plan.without_password:
            lines.append(f"login {quote(login)} {plan.mechanism}=iterations={SCRAM_ITERATIONS}")
        lines += _render_acl_commands(login, [right for right in plan.rights if right.login == login])
    return "\n".join(lines)


def render_removal_script(plan: Plan) -> str:
    """Render a script that removes a plan's logins.

    The rights are removed first, because deleting a login does not affect connections that are already open.
    """
    lines = ["#!/bin/sh", _PREAMBLE]
    for login in plan.logins:
        lines += _render_acl_commands(login, plan.filter_logins([login]).rights, "--remove --force")
        if plan.scram:
            lines.append(f"kafka kafka-configs.sh --alter --user {quote(login)} --delete-config {plan.mechanism}")
    return "\n".join(lines)


def _render_acl_commands(login: str, rights: Iterable[Right], verb: str = "--add") -> Iterator[str]:
    """Yield one `kafka-acls.sh` command per operation and pattern type, because each command starts a JVM."""
    groups = defaultdict[tuple[str, str], list[str]](list)
    for right in rights:
        option = right.resource.lower().replace("_", "-")
        groups[right.pattern, right.operation].append(f"--{option} {quote(right.name)}")
    for (pattern, operation), resources in groups.items():
        options = f"--operation {_to_camel_case(operation)} --resource-pattern-type {pattern.lower()}"
        yield _CONTINUATION.join(
            [f"kafka kafka-acls.sh {verb} --allow-principal {quote(f'User:{login}')} {options}", *resources]
        )


def render_terraform(plan: Plan) -> str:
    """Render a module for the provider `Mongey/kafka`. Raises BadInput if replication is left to the cluster."""
    if any(topic.replicas < 1 for topic in plan.topics.values()):
        raise BadInput("Terraform needs the number of replicas; give the setting `replication`, usually 3")
    credentials = _CREDENTIALS.format(mechanism=plan.mechanism, iterations=SCRAM_ITERATIONS)
    rights = [
        [
            right.login,
            _to_camel_case(right.operation),
            _to_camel_case(right.resource),
            _to_camel_case(right.pattern),
            right.name,
        ]
        for right in plan.rights
    ]
    return "\n".join(
        [
            _MODULE,
            credentials if plan.scram else _NON_SCRAM_NOTE,
            "locals {",
            *_render_map("topics", {name: topic._asdict() for name, topic in plan.topics.items()}),
            *_render_map("logins", plan.logins),
            "  rights = [",
            *[f"    {_to_hcl(right)}," for right in rights],
            "  ]",
            "}",
        ]
    )


def _render_map(name: str, rows: Mapping[str, object]) -> list[str]:
    return [f"  {name} = {{", *[f"    {_to_hcl(key)} : {_to_hcl(row)}" for key, row in rows.items()], "  }"]


def _to_hcl(value: object) -> str:
    """Format a value as `terraform fmt` would. JSON is valid HCL, but `${` and `%{` would begin a template."""
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{_to_hcl(key)} : {_to_hcl(item)}" for key, item in value.items()) + " }"
    return json.dumps(value).replace("${", "$${").replace("%{", "%%{")


def _to_camel_case(word: str) -> str:
    return "".join(part if part == "ID" else part.title() for part in word.split("_"))
