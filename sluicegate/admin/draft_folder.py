"""Write the policy that `sluicegate policy draft` has drafted for one MCP server into a new or existing folder.

For a server named `files`, `write_draft` adds an entry for each new tool to `actions.yaml`. The first draft also writes
`files.yaml`, with the rules for the topics `job.files.*`.

A draft only adds entries, and only for that server's topics. If a tool's definition has changed since an earlier draft,
the change is reported and the existing entry stays. `policies/drafting` guesses what the tools do and renders the YAML.
"""

from __future__ import annotations

import getpass
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.policy_folder import write_texts
from sluicegate.files.names import PERSON, to_pool_name, to_topic_segment
from sluicegate.policies.authoring.edits import append_to_yaml_list
from sluicegate.policies.authoring.foreign_schema import to_payload_schema
from sluicegate.policies.drafting import rendering as drafting
from sluicegate.policies.drafting.guessing import Guess, guess_effects
from sluicegate.policies.parsing.normal_forms import normalize_host
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, read_folder
from sluicegate.policies.snapshot.single_file import find_written_file
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.tool_definitions import definition_text, describe_changes

ACTIONS_TEMPLATE: Final = """\
# What each topic is. A call that does not fit its `payload_schema` is refused, and one whose tool no longer has
# its `tool_definition` waits for a person; in observe mode both are only recorded.
# Add `retry: safe` and `reversible: true` yourself: a server's claim is not enough for them.
actions: []
"""
_RENAME_ADVICE: Final = "give the server another name with --name"


@dataclass(frozen=True)
class DraftResult:
    """The files, actions and rules that `write_draft` added, and what the user should be warned of."""

    files: list[str]
    added: list[Guess]
    differing: dict[str, list[str]]
    """By topic, the parts of a tool's definition that differ from the folder's. The folder keeps its version."""
    new_rules: bool
    """False if the server had its rules already."""
    reviewer: str | None
    """The reviewer of a new folder; None if the folder was in use."""
    enforced: list[str]
    """What the folder enforces for the new tools although their rules only observe, in words."""


def write_draft(
    folder: Path,
    server: str,
    tools: Sequence[Mapping[str, Any] | Guess],
    agent: str,
    trusted_hosts: Sequence[str] = (),
    *,
    by_worker: bool = False,
    run_folders: Sequence[str] = (),
    asks_once: bool = True,
) -> DraftResult:
    """Add actions for new tools and, in the server's first draft, rules in observe mode. Nothing is published.

    A new folder also gets ``agent`` as its agent and the current user as its reviewer. ``trusted_hosts`` are added to
    the server's known targets. With ``by_worker`` the rules are enforced at once, because without the gate the agent
    could not have run these tools. ``run_folders`` are the ways to write the path of the run folder, which calls must
    not reach. ``asks_once`` lets an approval cover the rest of its conversation. Raises PolicyFaults or BadInput before
    anything is written.
    """
    server, guessed = to_topic_segment(server), guess_effects(server, tools)
    in_use = folder.is_dir() and any(path.suffix in (".yaml", ".yml", ".json") for path in folder.iterdir())
    before = read_folder(folder) if in_use else {}
    person = get_user_name()
    texts = dict(before or drafting.render_initial_files(agent, person, asks_once=asks_once))
    bundle = parse_bundle(texts)
    described = [entry for entry in bundle.actions.actions if not entry.is_only_title]
    actions_by_topic = {topic: entry for entry in reversed(described) for topic in entry.topics}
    schemas = {guess.topic: to_payload_schema(guess.tool.get("inputSchema")) for guess in guessed}
    added = [guess for guess in guessed if guess.topic not in actions_by_topic]
    blocks = [drafting.render_action(guess, schemas[guess.topic]) for guess in added]
    wildcard_action = actions_by_topic.get(f"job.{server}.*")
    pool = to_pool_name(server) if by_worker else AGENT_POOL
    is_first_draft = wildcard_action is None or wildcard_action.effective_pool != pool
    if is_first_draft:
        _check_name_unused(bundle, server)
        blocks.append(drafting.render_server_action(server, by_worker=by_worker, asks_once=asks_once))
        texts[f"{server}.yaml"] = drafting.render_rules(
            server,
            guessed,
            lets_run=bundle.settings.default != "deny",
            is_alone=len(bundle.reviewers.people) == 1 and bundle.reviewers.oidc is None and not by_worker,
            is_enforced=by_worker,
        )
        if drafting.to_list_name(server) not in bundle.lists:
            texts[f"{drafting.to_list_name(server)}.yaml"] = drafting.render_targets(server)
        if any(guess.effects for guess in guessed) and not bundle.programs:
            texts.setdefault(drafting.OWN_FILES, drafting.render_own_files(str(folder.resolve()), run_folders))
    _add_trusted_hosts(texts, drafting.to_list_name(server), trusted_hosts)
    if blocks:
        file = find_written_file(texts, "actions.yaml")
        texts[file] = append_to_yaml_list(
            texts.get(file, ACTIONS_TEMPLATE), "actions", "\n".join(blocks), folder / file
        )
    policy = compile_bundle(parse_bundle(texts))
    for topic in (*schemas, f"job.{server}.*") if is_first_draft else ():
        if policy.get_action(topic).pool != pool:
            reason = "a draft would let them run it without approval; narrow that entry of `actions.yaml`"
            raise BadInput(f"the policies give `{topic}` to {'others' if by_worker else 'workers'}, and {reason}")
    changed = {name: text for name, text in texts.items() if text != before.get(name)}
    write_texts(folder, changed)
    differing = _find_differing(policy, guessed, actions_by_topic, schemas)
    enforced = _describe_still_enforced(policy, f"job.{server}.*", agent) if is_first_draft and not by_worker else []
    return DraftResult(sorted(changed), added, differing, is_first_draft, None if in_use else person, enforced)


def _find_differing(
    policy: CompiledPolicy, guessed: Sequence[Guess], actions_by_topic: Mapping[str, Any], schemas: Mapping[str, Any]
) -> dict[str, list[str]]:
    """Return what has changed in each tool since it was drafted."""
    differing = {}
    for guess in guessed:
        recorded, current = policy.get_action(guess.topic).tool_definition, definition_text(guess.tool)
        if recorded not in (None, current):
            differing[guess.topic] = list(describe_changes(recorded or "", current))
        elif guess.topic in actions_by_topic:
            recorded_schema = actions_by_topic[guess.topic].payload_schema
            if recorded_schema not in (None, schemas[guess.topic]):
                differing[guess.topic] = ["inputSchema"]
    return differing


def _add_trusted_hosts(texts: dict[str, str], name: str, hosts: Sequence[str]) -> None:
    """Add hosts to the list ``name`` in the text of the file ``<name>.yaml``. Raises BadInput."""
    file = f"{name}.yaml"
    for host in hosts:
        normal = normalize_host(host.removeprefix("*."))
        if normal is None or "." not in normal:
            raise BadInput(f"--trust-host `{host}` is not a host; write it like `docs.example.com` or `*.example.com`")
        entry = f"*.{normal}" if host.startswith("*.") else normal
        text = texts.get(file, "")
        # The groups are the key's indentation, a comment on its line, and the extra indentation of its first item.
        key = re.search(rf"(?m)^( +){re.escape(name)}:(?: *\[\])?( *#.*)?\n(?:\1( *)- )?", text)
        if key is None:
            raise BadInput(
                f"`{file}` has no list `{name}` with one entry a line; add `{entry}` to your known targets by hand"
            )
        if entry not in parse_bundle({file: text}).lists.get(name, ()):
            indent = key[1] + ("  " if key[3] is None else key[3])
            line_end = text.index("\n", key.start())
            texts[file] = f'{text[: key.start()]}{key[1]}{name}:{key[2] or ""}\n{indent}- "{entry}"{text[line_end:]}'


def _describe_still_enforced(policy: CompiledPolicy, topics: str, agent: str) -> list[str]:
    if not policy.get_action(topics).is_observed:
        return ["`default: deny`, so the tools do not run until you enforce their rules, or turn on `observed_topics`"]
    if policy.is_review_observed(topics, agent):
        return []
    return ["its own review of outputs, which may redact or hold them"]


def _check_name_unused(bundle: Bundle, server: str) -> None:
    """Raise BadInput if a file or topic already uses the server's name: the draft would allow those topics."""
    reserved = {"actions", "agents", "autonomy", "baseline", "bundle", "output-policy", "reviewers"}
    stems, list_name = {Path(name).stem for name in bundle.documents}, drafting.to_list_name(server)
    if server in reserved | stems:
        raise BadInput(f"the file `{server}.yaml` is already used for something else; {_RENAME_ADVICE}")
    if list_name in stems and list_name not in bundle.lists:
        raise BadInput(f"the file `{list_name}.yaml` is already used for something else; {_RENAME_ADVICE}")
    for name, document in bundle.documents.items():
        if re.search(rf"\bjob\.{re.escape(server)}[.*]", str(document)):
            raise BadInput(f"`{name}` already has topics that begin with `job.{server}`; {_RENAME_ADVICE}")


def get_user_name() -> str:
    """Return the login name of this process's user as a person's id, or `me` if it is not a valid one."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        name = ""
    return name if re.fullmatch(PERSON, name) else "me"
