"""A policy with sign-off and break-glass, and a helper that sends an operator's command."""

from __future__ import annotations

import base64
from typing import Any

import yaml

from sluicegate.schemas.events import Command, Grant
from sluicegate.streams.contract.topics import COMMANDS
from tests.support.worlds.world import PEOPLE, World, policy_files


def files(**bundle: Any) -> dict[str, str]:
    """The usual documents, with these keys in `bundle.yaml`; rosa is an incident commander, ken a boss."""
    roles = {"rosa": ["incident-commander"], "ken": ["boss"], "mia": []}
    people = [
        {
            "id": name,
            "name": name.title(),
            "public_key": base64.b64encode(key.public()).decode(),
            "roles": roles[name],
        }
        for name, key in PEOPLE.items()
    ]
    more = {"bundle.yaml": yaml.safe_dump(bundle)} if bundle else {}
    return policy_files(**{"reviewers.yaml": yaml.safe_dump({"people": people}), **more})


BREAK_GLASS_SETTINGS = {"break_glass": {"role": "incident-commander", "max_sec": 3600}}


def send_command(world: World, person: str, kind: Any, scope: str = "everything", **overrides: Any) -> None:
    """A person's signed command."""
    by = PEOPLE[person]
    command = Command(command_id=world.new_id("command"), kind=kind, scope=scope, by=by.key_id, **overrides)
    world.signed(by, COMMANDS, scope, command)


def grants(world: World) -> list[Grant]:
    return world.events("job.grants.default", Grant)
