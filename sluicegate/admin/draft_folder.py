"""Puts a drafted policy into a folder, new or in use. It only adds, and only about the topics of one server."""

from __future__ import annotations

import getpass
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from sluicegate.adapters import drafting
from sluicegate.admin.agents_file import appended
from sluicegate.admin.policy_folder import write_texts
from sluicegate.policies.authoring.foreign_schema import payload_schema_of
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, read_folder
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.names import PERSON, topic_word
from sluicegate.schemas.files.tool_definitions import definition_text, describe_changes
from sluicegate.schemas.ids import AGENT_POOL

ACTIONS: Final = """\
# What each topic is. A call that does not fit its `payload_schema` is refused, and one whose tool no longer has
# its `tool_definition` waits for a person; in observe mode both are only recorded.
# Add `retry: safe` and `reversible: true` yourself: a server's claim is not enough for them.
actions: []
"""
_OTHER_NAME: Final = "give the server another name with --name"


@dataclass(frozen=True)
class Drafted:
    """What a draft did."""

    files: list[str]
    added: list[drafting.Guess]
    differing: dict[str, list[str]]
    """By topic: the places where the server's definition is not the one in the folder, which stays as it is."""
    new_rules: bool
    """False if the server had its rules already."""
    reviewer: str | None
    """The person of a new folder; None if the folder was in use."""
    enforced: list[str]
    """What the folder enforces for the new tools although their rules only observe, in words."""


def draft_into(folder: Path, server: str, tools: Sequence[Mapping[str, Any] | drafting.Guess], agent: str) -> Drafted:
    """Add actions for new tools, and the first time rules in observe mode. Nothing is published.

    Only a new folder gets ``agent``, and this user as its reviewer. Raises PolicyFaults or BadInput before it writes.
    """
    server, guessed = topic_word(server), drafting.guesses(server, tools)
    in_use = folder.is_dir() and any(path.suffix in (".yaml", ".yml", ".json") for path in folder.iterdir())
    before, person = read_folder(folder) if in_use else {}, _user()
    texts = dict(before or drafting.first_texts(agent, person))
    bundle = parse_bundle(texts)
    described = [entry for entry in bundle.actions.actions if not entry.is_only_title]
    known = {topic: entry for entry in reversed(described) for topic in entry.topics}
    schemas = {each.topic: payload_schema_of(each.tool.get("inputSchema")) for each in guessed}
    added = [each for each in guessed if each.topic not in known]
    blocks = [drafting.action_text(each, schemas[each.topic]) for each in added]
    common = known.get(f"job.{server}.*")
    if first := common is None or common.run_by != "agent":
        _check_free(bundle, server)
        blocks.append(drafting.common_text(server))
        texts[f"{server}.yaml"] = drafting.rules_text(server, guessed, lets_run=bundle.settings.default != "deny")
    if blocks:
        file = next((name for name in texts if Path(name).stem == "actions"), "actions.yaml")
        texts[file] = appended(texts.get(file, ACTIONS), "actions", "\n".join(blocks), folder / file)
    policy = compile_bundle(parse_bundle(texts))
    for topic in (*schemas, f"job.{server}.*") if first else ():
        if policy.action(topic).pool != AGENT_POOL:
            why = "a draft would let them run it unasked; narrow that entry of `actions.yaml`"
            raise BadInput(f"the policies give `{topic}` to workers, and {why}")
    changed = {name: text for name, text in texts.items() if text != before.get(name)}
    write_texts(folder, changed)
    differing = {}
    for guess in guessed:
        recorded, current = policy.action(guess.topic).tool_definition, definition_text(guess.tool)
        if recorded not in (None, current):
            differing[guess.topic] = list(describe_changes(recorded or "", current))
        elif guess.topic in known and known[guess.topic].payload_schema not in (None, schemas[guess.topic]):
            differing[guess.topic] = ["inputSchema"]
    enforced = _enforced_elsewhere(policy, f"job.{server}.*", agent) if first else []
    return Drafted(sorted(changed), added, differing, first, None if in_use else person, enforced)


def _enforced_elsewhere(policy: CompiledPolicy, topics: str, agent: str) -> list[str]:
    if not policy.action(topics).is_observed:
        return ["`default: deny`, so the tools do not run until you enforce their rules, or turn on `observed_topics`"]
    return [] if policy.observes_review(topics, agent) else ["its own review of outputs, which may redact or hold them"]


def _check_free(bundle: Bundle, server: str) -> None:
    """Raises BadInput if the name means something else here: the draft would allow those topics."""
    reserved = {"actions", "agents", "autonomy", "baseline", "bundle", "output-policy", "reviewers"}
    if server in reserved | {Path(name).stem for name in bundle.documents}:
        raise BadInput(f"the file `{server}.yaml` has another use; {_OTHER_NAME}")
    for name, document in bundle.documents.items():
        if re.search(rf"\bjob\.{re.escape(server)}[.*]", str(document)):
            raise BadInput(f"`{name}` already has topics that begin with `job.{server}`; {_OTHER_NAME}")


def _user() -> str:
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        name = ""
    return name if re.fullmatch(PERSON, name) else "me"
