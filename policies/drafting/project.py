"""Write the policy file of `sluicegate dev`, and add a proposal for a new tool to it. Pure.

    >>> texts = {"policy.yaml": render_project_file("ann")}
    >>> proposal = propose_tool("job.shop.get_order", {}, ["order_id"])
    >>> print(proposal.rule, end="")
    - id: "shop.get_order"
      match: { topics: ["job.shop.get_order"] }
      decision: allow
      reason: "Guess: its name says `get`"
    >>> is_new_tool(parse_bundle(add_proposal(texts, proposal)), "job.shop.get_order")
    False

The guess is that of `sluicegate policy draft`. Unlike a draft, a proposal does not record the tool's schema, because a
developer changes their own tools all the time.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import PurePath
from typing import Any, Final, NamedTuple

from sluicegate.policies.authoring.edits import append_to_yaml_list
from sluicegate.policies.drafting.guessing import Guess, guess_effects
from sluicegate.policies.drafting.rendering import render_own_action, render_own_rule
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.policies.snapshot.single_file import SINGLE_FILE_STEM, find_written_file

PROJECT_FILE: Final = f"{SINGLE_FILE_STEM}.yaml"
AGENT_ID: Final = "my-agent"
_ALL_TOPICS: Final = ("*", "job.*")


class ToolProposal(NamedTuple):
    """An entry of `actions` and a rule for one tool, as YAML. ``allows`` is false if every call waits."""

    topic: str
    action: str
    rule: str
    allows: bool
    is_conditional: bool
    """Whether only some calls run. ``rule`` then has a second rule, which says why the others wait."""


def render_project_file(person: str) -> str:
    """Return the first policy of a project, in which every call waits for ``person``."""
    name = json.dumps(person)
    return f"""\
# Your policy. `sluicegate dev` applies this file when you save it.
# A change that may allow more waits for your click in the web UI.

# What your tools are. The web UI proposes an entry for each tool that your agent calls.
actions:
  # The defaults for all tools. An entry above this one can set other values.
  - topics: ["job.*"]
    run_by: agent    # with `pool: NAME` instead, a worker runs the tool and holds its credentials
    audience: agent  # a model reads the results, so only secrets and card numbers are removed

# Which calls run (`allow`), wait for a person (`require_approval`), or never run (`deny`).
# The first rule that matches decides. A call that no rule matches waits.
rules: []

agents:
  - {{ id: {AGENT_ID}, owner: {name}, version: "1", key: {{ kind: hmac }} }}

# Who decides. Outside `sluicegate dev`, nobody can approve the jobs of an agent that they own.
people:
  - {{ id: {name}, name: {name}, roles: [lead, operator] }}
read_all_roles: [lead]  # a lead also sees the calls that needed no approval
"""


def is_new_tool(bundle: Bundle, topic: str) -> bool:
    """Return whether no action and no rule is about a topic, apart from those that are about all topics."""
    patterns = [pattern for entry in bundle.actions.actions for pattern in entry.topics]
    patterns += [pattern for match, _ in bundle.iter_matches() for pattern in match.topics or ()]
    return not any(fnmatchcase(topic, pattern) for pattern in patterns if pattern not in _ALL_TOPICS)


def propose_tool(
    topic: str, definition: Mapping[str, Any], arguments: Sequence[str], *, is_opposite: bool = False
) -> ToolProposal:
    """Guess an action and a rule for a tool.

    ``definition`` has the `description` and the `inputSchema` that the agent has sent, and may be empty. ``arguments``
    are the names in one call, which stand in for a missing schema. ``is_opposite`` reverses the rule's decision.
    """
    *groups, name = topic.split(".")
    schema = definition.get("inputSchema")
    if not isinstance(schema, dict):
        schema = {"properties": {argument: {"type": "string"} for argument in arguments}}
    tool = {"name": name, "description": definition.get("description"), "inputSchema": schema}
    guess = guess_effects(groups[-1] if groups else "", [tool])[0]._replace(topic=topic)
    allows = guess.can_run != is_opposite
    ruled = guess
    if not allows:
        ruled = Guess(topic, "write", f"A person decides each call of {name}", {})
    elif is_opposite:
        ruled = Guess(topic, "read", f"Every call of {name} may run", {})
    rule = render_own_rule(ruled)
    if is_conditional := ruled.allowed_tags is not None or bool(ruled.allowed_values):
        rule += render_own_rule(
            Guess(topic, "write", "The gate has found a risk in this call's arguments", {}), ".other"
        )
    return ToolProposal(topic, render_own_action(guess), rule, allows, is_conditional)


def add_proposal(texts: Mapping[str, str], proposal: ToolProposal) -> dict[str, str]:
    """Return the files of a valid policy with a proposal added. Raises BadInput if a list has an unusual layout."""
    edited, entries = dict(texts), parse_bundle(texts).actions.actions
    defaults = next((at for at, entry in enumerate(entries) if set(entry.topics) & set(_ALL_TOPICS)), None)
    for document, key, block, before in (
        ("actions.yaml", "actions", proposal.action, defaults),
        (PROJECT_FILE, "rules", proposal.rule, None),
    ):
        file = find_written_file(edited, document)
        text = edited.get(file, "")
        if not any(line.startswith(f"{key}:") for line in text.splitlines()):
            text = f"{text.rstrip()}\n\n{key}: []\n".lstrip()
        edited[file] = append_to_yaml_list(text, key, block, PurePath(file), before=before)
    return edited
