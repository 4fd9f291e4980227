"""Draft the texts of a first policy from tool definitions, as in MCP's `tools/list`. Pure.

A server's claims are untrusted. Its text appears only as quoted values, never in a comment or a reason, which people
would trust as Sluicegate's own. `sluicegate/admin/draft_folder.py` puts these texts into a folder.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from sluicegate.schemas.files.names import is_result_tool, tool_topic
from sluicegate.schemas.files.tool_definitions import definition_text

QUOTED_CHARS_MAX: Final = 300
READS_WEB: Final = "Its arguments go to the outside"
RUNS_COMMAND: Final = "It runs a command, which could do anything"
_DELETES: Final = frozenset(
    "clean clear del delete destroy drop erase kill prune purge remove reset revoke rm rmdir terminate truncate unlink "
    "wipe".split()
)
_WRITES: Final = frozenset(
    "add append apply approve bash buy cancel charge checkout close copy create deploy disable edit enable eval exec "
    "execute grant insert install invite kick mkdir modify move overwrite pay publish push put rename replace restart "
    "save send set shell shutdown start stop submit update upload upsert write".split()
)
_ALSO_NOUNS: Final = frozenset("commit merge patch post refund run transfer".split())
"""These count as writes, unless the name begins with a read verb, as `get_commit` does."""
_READS: Final = frozenset("describe find get list read search show view".split())
_PROGRAMS: Final = frozenset("cmd command script sql".split())
_LOOKS_UP: Final = frozenset("browse cat fetch glob grep lookup ls query stat".split())
_SHELLS: Final = frozenset(
    "bash build cmd command compile eval exec lint powershell pytest python sh shell terminal test tests zsh".split()
)
_SHELL_ARGUMENTS: Final = frozenset("argv cmd code command commands script".split())
_HINTS: Final = ("readOnlyHint", "destructiveHint", "idempotentHint", "openWorldHint")
_TAGS: Final = {"read": "[read]", "write": "[write]", "delete": "[delete, write]"}

Effect = Literal["read", "write", "delete"]


class Guess(NamedTuple):
    """What a tool seems to do, and why we think so. Only `read` runs without a person."""

    topic: str
    effect: Effect
    reason: str
    tool: Mapping[str, Any]


def guess_effects(server: str, tools: Iterable[Mapping[str, Any] | Guess]) -> list[Guess]:
    """Return one guess per topic. A tool has a `name`, and may have `description`, `inputSchema`, `annotations`."""
    by_topic: dict[str, Guess] = {}
    for tool in tools:
        if isinstance(tool, Guess):  # a built-in entry
            by_topic[tool.topic] = tool
            continue
        topic = tool_topic(server, tool["name"])
        shared = Guess(topic, "delete", "Several tools have this topic", {})
        by_topic[topic] = shared if topic in by_topic else Guess(topic, *_guess_effect(tool), tool)
    return list(by_topic.values())


def _get_object(mapping: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    return value if isinstance(value := mapping.get(name), dict) else {}


def _get_hints(tool: Mapping[str, Any]) -> dict[str, bool]:
    tool_hints = _get_object(tool, "annotations")
    return {name: tool_hints[name] for name in _HINTS if isinstance(tool_hints.get(name), bool)}


def _split_name(name: str) -> list[str]:
    return [word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)]


def _guess_effect(tool: Mapping[str, Any]) -> tuple[Effect, str]:
    hints, name = _get_hints(tool), tool["name"]
    words = _split_name(name)
    writes = _WRITES if _READS.intersection(words[:2]) and "and" not in words else _WRITES | _ALSO_NOUNS
    prefix = "The server calls it read-only, but its" if hints.get("readOnlyHint") else "Its"
    if matched := _DELETES.intersection(words):
        return "delete", f"{prefix} name says `{min(matched)}`"
    if hints.get("destructiveHint"):
        return "delete", "The server says that it can destroy data"
    if matched := writes.intersection(words):
        return "write", f"{prefix} name says `{min(matched)}`"
    if matched := _PROGRAMS.intersection(_get_object(_get_object(tool, "inputSchema"), "properties")):
        return "write", f"{prefix} argument `{min(matched)}` could do anything"
    if not name.isascii():
        return "write", f"{prefix} name has unusual letters"
    if is_result_tool(name):
        return "read", "The proxy's own tool, which a hook may see"
    if not hints.get("readOnlyHint"):
        return "write", "The server does not say that it only reads"
    if hints.get("openWorldHint"):
        return "write", f"{prefix} arguments go to the outside"
    return "read", "The server says that it only reads"


def _can_fail_by_input(guess: Guess) -> bool:
    """Check whether a tool runs code or seems to read. A wrong guess permits no call, so its name is enough."""
    if guess.reason == READS_WEB:
        return True
    words = _split_name(guess.tool.get("name", ""))
    arguments = _get_object(_get_object(guess.tool, "inputSchema"), "properties")
    runs_code = guess.reason == RUNS_COMMAND or _SHELLS.intersection(words) or _SHELL_ARGUMENTS.intersection(arguments)
    looks_up = _get_hints(guess.tool).get("readOnlyHint") or (_READS | _LOOKS_UP).intersection(words)
    return bool(runs_code or (looks_up and guess.effect == "write" and _WRITES.isdisjoint(words)))


def render_action(guess: Guess, schema: Mapping[str, Any]) -> str:
    """Render the tool as an entry of `actions.yaml`. ``schema`` is one that a policy accepts, or empty."""
    claims = ", ".join(f"{name} {json.dumps(value)}" for name, value in _get_hints(guess.tool).items())
    lines = [f"# The server claims: {claims or 'nothing'}."] if guess.tool else []
    lines.append(f'- topics: ["{guess.topic}"]')
    description, name = guess.tool.get("description"), guess.tool.get("name", "")
    if not name.isascii():  # its topic does not show which tool this is
        description = f"{name}: {description}" if description else name
    if isinstance(description, str) and description.strip():
        printable = "".join(char for char in " ".join(description.split()) if char.isprintable()).replace('"', "'")
        quoted = f'The server says: "{printable[:QUOTED_CHARS_MAX]}{"..." * (len(printable) > QUOTED_CHARS_MAX)}"'
        lines.append(f"  description: {json.dumps(quoted, ensure_ascii=False)}")
    lines.append(f"  risk_tags: {_TAGS[guess.effect]}")
    if _can_fail_by_input(guess):
        lines.append("  failures_count: false  # a red test or a missing file is no error of the agent")
    if guess.effect == "delete":
        lines.append("  reversible: false")
    if guess.tool and not is_result_tool(guess.tool["name"]):
        lines.append(f"  tool_definition: {json.dumps(definition_text(guess.tool))}")
    if schema:
        lines.append(f"  payload_schema: {json.dumps(schema)}")
    return "\n".join(lines) + "\n"


def render_server_action(server: str) -> str:
    """Render the `actions.yaml` entry for all tools of a server. Here and below, ``server`` is a `to_topic_segment`."""
    return f"""\
# All tools of `{server}`, also future ones. An entry above this one can say otherwise for its tool.
- topics: ["job.{server}.*"]
  run_by: agent       # the tool runs on the agent's side, so the agent could walk around the gate
  audience: agent     # a model reads the output: it keeps addresses and accounts, and gets no keys or card numbers
"""


def render_rules(server: str, guessed: Sequence[Guess], *, lets_run: bool) -> str:
    """Render a layer in observe mode, with one rule per tool. Rules name topics, because an agent can add tags.

    Without ``lets_run``, the tools get the folder's default decision while the layer is in observe mode.
    """
    rules = "".join(
        f"""\
  - id: "{_make_rule_id(guess.topic, number)}"
    match: {{ topics: ["{guess.topic}"] }}
    decision: {"allow" if guess.effect == "read" else "require_approval"}
    reason: "{guess.reason}"

"""
        for number, guess in enumerate(sorted(guessed, key=lambda guess: guess.effect != "read"))
    )
    return f"""\
# Which tools of `{server}` wait for a person. This is a draft from their names and from what the server claims, so
# check each `allow`. A decision can also be `deny`. Edit freely: a later draft does not change this file.

# `observe` only records what these rules would do. `sluicegate policy impact` counts that, and
# `sluicegate policy enforce {server}` turns them on.
mode: observe
# Until then these tools run as they do without the gate. What the rest of this folder enforces still holds.
{"" if lets_run else "# "}observed_topics: ["job.{server}.*"]

rules:
{rules}\
  # The first rule that matches decides, so keep this one last.
  - id: other.tools
    match: {{ topics: ["job.{server}.*"] }}
    decision: require_approval
    reason: "No rule names this tool yet"
"""


def _make_rule_id(topic: str, number: int) -> str:
    word = topic.rpartition(".")[2]
    return word if len(word) <= 90 else f"{word[:90]}.{number}"


def render_initial_files(agent: str, person: str) -> dict[str, str]:
    """Return the files that a new folder needs besides actions and rules, by file name."""
    return {
        "bundle.yaml": "# What no rule matches waits for a person.\ndefault: require_approval\n",
        "agents.yaml": f"""\
# The agents that may submit jobs. `sluicegate agents add` adds one.
agents:
  - id: {json.dumps(agent)}
    owner: no-owner-yet  # an owner may not approve the agent's jobs, so name one when you have a second reviewer
    version: "1"
    key: {{ kind: hmac }}
""",
        "reviewers.yaml": f"""\
# The people who decide. `sluicegate reviewers login NAME` prints a link to the web UI.
people:
  - id: {json.dumps(person)}
    name: {json.dumps(person)}
    roles: [approver, lead]
""",
    }
