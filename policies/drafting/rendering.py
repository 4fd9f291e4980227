"""Write the YAML texts of a first policy from guesses about tools. Pure.

Each tool gets an entry for `actions.yaml` and one rule. For a tool `list_issues` of the server `github`, the rule is:

    - id: "list_issues"
      match: { topics: ["job.github.list_issues"] }
      decision: allow
      reason: "Guess: its name says `list`"

In all functions, ``server`` is the server's name as `to_topic_segment` returns it. `sluicegate/admin/draft_folder.py`
puts the texts into a folder.

A server's claims are untrusted. Its text appears only in quoted values. It never appears in a comment or a reason,
which people would trust as Sluicegate's own words.
"""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final

from sluicegate.files.names import is_result_tool, to_pool_name
from sluicegate.policies.drafting.guessing import Guess, can_fail_by_input, get_hints
from sluicegate.schemas.tool_definitions import definition_text

QUOTED_CHARS_MAX: Final = 300
OWN_FILES: Final = "own-files.yaml"
"""The file name for the document that `render_own_files` returns."""
_REASONS_BY_TAGS: Final = (
    ("gate_settings", "It changes the gate's own settings"),
    ("delete", "It deletes or overwrites what may not come back"),
    ("secrets", "It touches secrets"),
    ("unknown_target", "It reaches a target that no list has and the user did not name"),
    ("protected", "It changes what other programs will run or check"),
    ("write_outside", "It writes outside the workspace"),
    ("database_write", "It changes a database"),
    ("operate", "It changes a running system"),
    ("send", "It sends data to the outside"),
    ("publish", "It publishes"),
    ("install", "It installs software"),
    ("unknown", "The gate cannot tell what it does"),
    ("run_code", "It runs the project's code"),
    ("clean_up", "It deletes files"),
)
"""The reason to show if a call waits because of its arguments. The first of these tags that the call has applies."""
_PERMIT: Final = "    permit: { uses_max: 100, lasts_sec: 604800 }\n"
"""This permit covers only the same call or the same targets. `any_arguments: true` would cover the whole tool."""
_AGENTS_SHELL: Final = "job.coding.bash"
_ASK_ONCE: Final = "with `true`, a yes covers the same program, tool, folder or host for its conversation"
_LIMITS_OF_READING: Final = """\
#
# Reading a call stops accidents and plain attacks. It does not stop an agent that writes a script and then runs it, or
# runs tests that it has changed: that needs a sandbox, or a worker that runs the command for it.
"""
_USER_CONFIRMS: Final = """\
#
# You are the only reviewer, so you are asked where you work: in Claude Code's own prompt, or by your MCP client. That
# is recorded as a confirmation, and is only as good as the agent's token. Remove `user_confirms` from a rule, and its
# calls wait in the web UI. They also do that when nobody can be asked.
"""


def to_list_name(server: str) -> str:
    """Return the name of the list of a server's known targets."""
    return f"{server[:80].strip('_-')}-targets".lstrip("-")


def render_action(guess: Guess, schema: Mapping[str, Any]) -> str:
    """Render the tool as an entry of `actions.yaml`. ``schema`` is one that a policy accepts, or empty."""
    claims = ", ".join(f"{name} {json.dumps(value)}" for name, value in get_hints(guess.tool).items())
    lines = [f"# The server claims: {claims or 'nothing'}."] if guess.tool else []
    lines += _list_action_lines(guess, "server")
    if not guess.can_run and not guess.may_be_remembered and guess.effect != "delete":
        lines.append("  ask_once: false  # each call asks, because the gate cannot tell what it runs")
    if guess.tool and not is_result_tool(guess.tool["name"]):
        lines.append(f"  tool_definition: {json.dumps(definition_text(guess.tool))}")
    if schema:
        lines.append(f"  payload_schema: {json.dumps(schema)}")
    return "\n".join(lines) + "\n"


def render_own_action(guess: Guess) -> str:
    """Render a tool in the agent's own code as an entry of `actions`."""
    return "\n".join([*_list_action_lines(guess, "agent"), "  run_by: agent"]) + "\n"


def render_own_rule(guess: Guess, id_suffix: str = "") -> str:
    """Render the rule for a tool in the agent's own code, as an entry of `rules`."""
    rule_id = guess.topic.removeprefix("job.")[-90:].lstrip("._-") + id_suffix
    return textwrap.dedent(_render_rule(guess, rule_id, ""))[:-1]


def _list_action_lines(guess: Guess, speaker: str) -> list[str]:
    """Return the lines of an action that say what a tool does. ``speaker`` is who has described the tool."""
    lines = [f'- topics: ["{guess.topic}"]']
    description, name = guess.tool.get("description"), guess.tool.get("name", "")
    if not name.isascii():  # its topic does not show which tool this is
        description = f"{name}: {description}" if description else name
    if isinstance(description, str) and description.strip():
        printable = "".join(char for char in " ".join(description.split()) if char.isprintable()).replace('"', "'")
        quoted = f'The {speaker} says: "{printable[:QUOTED_CHARS_MAX]}{"..." * (len(printable) > QUOTED_CHARS_MAX)}"'
        lines.append(f"  description: {json.dumps(quoted, ensure_ascii=False)}")
    if guess.tags:
        lines.append(f"  risk_tags: [{', '.join(guess.tags)}]")
    mark = "  # a guess: check it" if guess.tool else ""
    for key, arguments in (("effects", guess.effects), ("targets", guess.targets), ("facts", _declare_facts(guess))):
        if arguments:
            lines.append(f"  {key}: {_format_flow(arguments)}{mark}")
    if guess.outbound:
        lines.append(f"  outbound: {_format_flow(guess.outbound)}  # reviewed before it is sent; a guess: check it")
    kinds = {kind if isinstance(kind, str) else kind["kind"] for kind in guess.targets.values()}
    if guess.effect != "read" and "url" in kinds:
        lines.append("  request_from: []  # a page that the user names could ask for data, so only the list counts")
    if can_fail_by_input(guess):
        lines.append("  failures_count: false  # a red test or a missing file is no error of the agent")
    if guess.effect == "delete":
        lines.append("  reversible: false")
    return lines


def _format_flow(value: Any) -> str:
    """Format a value as YAML on one line, with quotes only where they may be needed."""
    if isinstance(value, Mapping):
        return f"{{ {', '.join(f'{_format_flow(key)}: {_format_flow(part)}' for key, part in value.items())} }}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_format_flow, value))}]"
    # YAML would read a word such as `no` or `null` as a boolean or as null, so such words need quotes.
    is_plain = isinstance(value, str) and re.fullmatch(
        r"(?i)(?!(?:true|false|null|yes|no|on|off|y|n)\Z)[a-z]\w*", value, re.ASCII
    )
    return value if is_plain else json.dumps(value)


def _to_fact_name(argument: str) -> str:
    return f"argument_{re.sub(r'[^a-z0-9]', '_', argument.lower())[:40]}_value"


def _declare_facts(guess: Guess) -> dict[str, Any]:
    return {_to_fact_name(name): {"path": name, "kind": "text", "optional": True} for name in guess.allowed_values}


def render_server_action(server: str, *, by_worker: bool = False, asks_once: bool = True) -> str:
    """Render the entry of `actions.yaml` that has the defaults for all tools of a server."""
    ask_once = f"ask_once: {json.dumps(asks_once)}  # {_ASK_ONCE}"
    if by_worker:
        return f"""\
# All tools of `{server}`, also future ones. An entry above this one can say otherwise for its tool.
- topics: ["job.{server}.*"]
  pool: {to_pool_name(server)}  # `sluicegate worker` runs them, and only it has the credentials
  audience: agent     # a model reads the output: it keeps addresses and accounts, and gets no keys or card numbers
  known_targets: [{to_list_name(server)}]
  {ask_once}
"""
    return f"""\
# All tools of `{server}`, also future ones. An entry above this one can say otherwise for its tool.
- topics: ["job.{server}.*"]
  run_by: agent       # the tool runs on the agent's side, so the agent could walk around the gate
  audience: agent     # a model reads the output: it keeps addresses and accounts, and gets no keys or card numbers
  workspace: adapter  # the folder that the hooks or the proxy were set up with; or write a folder here
  request_from: [adapter]  # a target that the user's own words name is known; remove this to believe nobody
  known_targets: [{to_list_name(server)}]
  {ask_once}
"""


def render_targets(server: str) -> str:
    """Render the document with the empty list of a server's known targets."""
    return f"""\
# What the tools of `{server}` may reach without a question. An entry is a host (docs.example.com), all hosts of a
# domain ("*.example.com"), a URL with what lies below it, an address, all addresses of a domain ("@example.com"), or
# a name or account. Data can leave in a URL, so list no host on which strangers can read requests.
lists:
  {to_list_name(server)}: []
"""


def render_own_files(folder: str, run_folders: Sequence[str]) -> str:
    """Render the document that names the gate's own files: the folder of the policies, and the run folder."""
    pattern = re.sub(r"[*{$?\[]+", "*", folder)
    return f"""\
# What the gate knows about your files. This document can also describe your own programs, as explained in
# docs/guides/commands-and-targets.md.
files:
  gate_settings: [{json.dumps(pattern)}]  # these policies; change it if you move them
  run_folder: {json.dumps(run_folders, ensure_ascii=False)}  # the gate's keys; change it if you move them
  secret: []  # yours: such as customers.csv
"""


def _render_rule(guess: Guess, rule_id: str, if_held: str) -> str:
    """Render a tool's rule. ``if_held`` are further lines for a rule that requires approval."""
    match: dict[str, Any] = {"topics": [guess.topic]}
    if guess.allowed_tags is not None:
        match["risk_tags_only"] = guess.allowed_tags
    for name, values in guess.allowed_values.items():
        match[_to_fact_name(name)] = {"every": {"one_of": values}} if values else {"absent": True}
    return f"""\
  - id: "{rule_id}"
    match: {_format_flow(match)}
    decision: {"allow" if guess.can_run else "require_approval"}
    reason: "{guess.reason}"
{"" if guess.can_run else if_held}
"""


def _render_sandbox_rules(guessed: Sequence[Guess], confirming: str) -> str:
    """Render the rules for commands that run in a coding agent's sandbox, or ask to leave it."""
    shell = next((guess for guess in guessed if guess.topic == _AGENTS_SHELL), None)
    if shell is None or shell.allowed_tags is None:
        return ""
    match = {"topics": [shell.topic], "risk_tags": ["confined"], "risk_tags_only": [*shell.allowed_tags, "confined"]}
    return f"""\
  # After `sluicegate hooks install --confine`, a command that runs code has the tag `confined`.
  - id: "bash.confined"
    match: {_format_flow(match)}
    decision: allow_with_constraints
    constraints: {{ confined: true }}
    reason: "It runs in the sandbox"

  - id: "bash.leaves_sandbox"
    match: {{ topics: ["{shell.topic}"], risk_tags: [leaves_sandbox] }}
    decision: require_approval
    reason: "It asks to leave the sandbox"
    permit: false
{confirming}
"""


def _render_reasons(server: str, guessed: Sequence[Guess], confirming: str) -> str:
    """Render the rules that say why a call waits, if some tools run only with some arguments."""
    allowed = [{*guess.allowed_tags} for guess in guessed if guess.allowed_tags is not None]
    rules = "".join(
        f"""\
  - id: tag.{tag}
    match: {{ topics: ["job.{server}.*"], risk_tags: [{tag}] }}
    decision: require_approval
    reason: "{reason}"
{"" if tag == "gate_settings" else confirming}"""
        for tag, reason in _REASONS_BY_TAGS
        if tag not in ("run_code", "clean_up") or not any(tag in tags for tags in allowed)
    )
    return f"  # The gate adds these tags for what it reads in the arguments.\n{rules}\n" if allowed else ""


def render_rules(
    server: str, guessed: Sequence[Guess], *, lets_run: bool, is_alone: bool = False, is_enforced: bool = False
) -> str:
    """Render a layer with one rule per tool, in observe mode unless ``is_enforced``.

    ``lets_run`` lists the tools under `observed_topics`. Without it, they get the folder's default decision while the
    layer is in observe mode. ``is_alone`` means that the folder has only one reviewer. The agent's user is then the
    same person, so the rules let the user confirm calls.
    """
    confirming = "    user_confirms: also_high_risk\n" * is_alone
    ordered = sorted(guessed, key=lambda guess: not guess.can_run)
    rules = "".join(
        _render_rule(guess, _make_rule_id(guess.topic, number), confirming + _PERMIT * guess.may_be_remembered)
        for number, guess in enumerate(ordered)
    )
    has_shell = any(kind == "shell" for guess in guessed for kind in guess.effects.values())
    observing = f"""\
# `observe` only records what these rules would do. `sluicegate policy impact` counts that, and
# `sluicegate policy enforce {server}` turns them on.
mode: observe
# Until then these tools run as they do without the gate. What the rest of this folder enforces still holds.
{"" if lets_run else "# "}observed_topics: ["job.{server}.*"]

"""
    return f"""\
# Which calls of `{server}` wait for a person. This is a draft, so check each `allow`. A decision can also be `deny`.
# Edit freely: a later draft does not change this file.
{_LIMITS_OF_READING * has_shell}{_USER_CONFIRMS * is_alone}
{"" if is_enforced else observing}rules:
{rules}{_render_reasons(server, guessed, confirming)}{_render_sandbox_rules(guessed, confirming)}\
  # The first rule that matches decides, so keep this one last.
  - id: other.tools
    match: {{ topics: ["job.{server}.*"] }}
    decision: require_approval
    reason: "No rule allows this call yet"
{confirming}"""


def _make_rule_id(topic: str, number: int) -> str:
    word = topic.rpartition(".")[2]
    return word if len(word) <= 90 else f"{word[:90]}.{number}"


def render_initial_files(agent: str, person: str, *, asks_once: bool = True) -> dict[str, str]:
    """Return the files that a new folder needs besides actions and rules, by file name."""
    return {
        "bundle.yaml": f"""\
# What no rule matches waits for a person.
default: require_approval
permits:
  ask_once: {json.dumps(asks_once)}  # {_ASK_ONCE}
""",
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
    roles: [approver, lead, operator]
""",
    }
