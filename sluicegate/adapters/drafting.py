"""From tool definitions, as in MCP's `tools/list`, to the texts of a first policy. Pure.

All that a server says is a claim. Its words appear only as quoted values, never in a comment or a reason, which people
take for ours. `sluicegate/admin/draft_folder.py` puts these texts into a folder.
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
"""They count unless the name begins as `get_commit` does."""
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
    why: str
    tool: Mapping[str, Any]


def guesses(server: str, tools: Iterable[Mapping[str, Any] | Guess]) -> list[Guess]:
    """One guess for each topic. A tool has a `name`, and may have `description`, `inputSchema` and `annotations`."""
    found: dict[str, Guess] = {}
    for tool in tools:
        if isinstance(tool, Guess):  # a tool that we know ourselves
            found[tool.topic] = tool
            continue
        topic = tool_topic(server, tool["name"])
        shared = Guess(topic, "delete", "Several tools have this topic", {})
        found[topic] = shared if topic in found else Guess(topic, *_effect(tool), tool)
    return list(found.values())


def _part(mapping: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    return found if isinstance(found := mapping.get(name), dict) else {}


def _hints(tool: Mapping[str, Any]) -> dict[str, bool]:
    said = _part(tool, "annotations")
    return {name: said[name] for name in _HINTS if isinstance(said.get(name), bool)}


def _split_name(name: str) -> list[str]:
    return [word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)]


def _effect(tool: Mapping[str, Any]) -> tuple[Effect, str]:
    hints, name = _hints(tool), tool["name"]
    words = _split_name(name)
    writes = _WRITES if _READS.intersection(words[:2]) and "and" not in words else _WRITES | _ALSO_NOUNS
    its = "The server calls it read-only, but its" if hints.get("readOnlyHint") else "Its"
    if found := _DELETES.intersection(words):
        return "delete", f"{its} name says `{min(found)}`"
    if hints.get("destructiveHint"):
        return "delete", "The server says that it can destroy data"
    if found := writes.intersection(words):
        return "write", f"{its} name says `{min(found)}`"
    if found := _PROGRAMS.intersection(_part(_part(tool, "inputSchema"), "properties")):
        return "write", f"{its} argument `{min(found)}` could do anything"
    if not name.isascii():
        return "write", f"{its} name has unusual letters"
    if is_result_tool(name):
        return "read", "The proxy's own tool, which a hook may see"
    if not hints.get("readOnlyHint"):
        return "write", "The server does not say that it only reads"
    if hints.get("openWorldHint"):
        return "write", f"{its} arguments go to the outside"
    return "read", "The server says that it only reads"


def _fails_by_its_input(guess: Guess) -> bool:
    """Whether a tool runs code or seems to read. A wrong guess here allows no call, so its name is enough."""
    if guess.why == READS_WEB:
        return True
    words = _split_name(guess.tool.get("name", ""))
    arguments = _part(_part(guess.tool, "inputSchema"), "properties")
    runs_code = guess.why == RUNS_COMMAND or _SHELLS.intersection(words) or _SHELL_ARGUMENTS.intersection(arguments)
    looks_up = _hints(guess.tool).get("readOnlyHint") or (_READS | _LOOKS_UP).intersection(words)
    return bool(runs_code or (looks_up and guess.effect == "write" and _WRITES.isdisjoint(words)))


def action_text(guess: Guess, schema: Mapping[str, Any]) -> str:
    """The tool as an entry of `actions.yaml`. ``schema`` is one that a policy accepts, or empty."""
    claims = ", ".join(f"{name} {json.dumps(value)}" for name, value in _hints(guess.tool).items())
    lines = [f"# The server claims: {claims or 'nothing'}."] if guess.tool else []
    lines.append(f'- topics: ["{guess.topic}"]')
    said, name = guess.tool.get("description"), guess.tool.get("name", "")
    if not name.isascii():  # its topic does not show which tool this is
        said = f"{name}: {said}" if said else name
    if isinstance(said, str) and said.strip():
        plain = "".join(letter for letter in " ".join(said.split()) if letter.isprintable()).replace('"', "'")
        quoted = f'The server says: "{plain[:QUOTED_CHARS_MAX]}{"..." * (len(plain) > QUOTED_CHARS_MAX)}"'
        lines.append(f"  description: {json.dumps(quoted, ensure_ascii=False)}")
    lines.append(f"  risk_tags: {_TAGS[guess.effect]}")
    if _fails_by_its_input(guess):
        lines.append("  failures_count: false  # a red test or a missing file is no error of the agent")
    if guess.effect == "delete":
        lines.append("  reversible: false")
    if guess.tool and not is_result_tool(guess.tool["name"]):
        lines.append(f"  tool_definition: {json.dumps(definition_text(guess.tool))}")
    if schema:
        lines.append(f"  payload_schema: {json.dumps(schema)}")
    return "\n".join(lines) + "\n"


def common_text(server: str) -> str:
    """The entry of `actions.yaml` for all tools of a server. Here and below, ``server`` is a `topic_word`."""
    return f"""\
# All tools of `{server}`, also future ones. An entry above this one can say otherwise for its tool.
- topics: ["job.{server}.*"]
  run_by: agent       # the tool runs on the agent's side, so the agent could walk around the gate
  audience: agent     # a model reads the output: it keeps addresses and accounts, and gets no keys or card numbers
"""


def rules_text(server: str, guessed: Sequence[Guess], *, lets_run: bool) -> str:
    """A layer in observe mode, with one rule for each tool. Rules name topics, because an agent can add tags.

    Unless it ``lets_run``, the tools get the folder's default while it observes.
    """
    rules = "".join(
        f"""\
  - id: "{_rule_id(each.topic, number)}"
    match: {{ topics: ["{each.topic}"] }}
    decision: {"allow" if each.effect == "read" else "require_approval"}
    reason: "{each.why}"

"""
        for number, each in enumerate(sorted(guessed, key=lambda each: each.effect != "read"))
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


def _rule_id(topic: str, number: int) -> str:
    word = topic.rpartition(".")[2]
    return word if len(word) <= 90 else f"{word[:90]}.{number}"


def first_texts(agent: str, person: str) -> dict[str, str]:
    """What a new folder needs besides actions and rules, by file name."""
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
# The people who decide. `sluicegate reviewers login NAME` prints a link to their page.
people:
  - id: {json.dumps(person)}
    name: {json.dumps(person)}
    roles: [approver, lead]
""",
    }
