"""Work out whether the approval of one call can cover a whole tool for the rest of its conversation. Pure.

The gate does not know what such a tool does with its arguments, so it goes by their names and by what they contain:

    >>> def list_scopes(tool, **arguments):
    ...     return list_tool_scopes(Action(), f"job.tracker.{tool}", arguments, Knowledge())
    >>> list_scopes("create_issue", title="Slow search")
    (('whole_tool', ''),)
    >>> list_scopes("manage_issue", action="comment", body="See https://example.com/a")
    (('usage', 'manage_issue with a chosen action'), ('choice', 'action: comment'), ('link', 'example.com'))
    >>> list_scopes("manage_issue", action="delete"), list_scopes("delete_issue")
    ((), ())
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from sluicegate.policies.calls.files import make_place
from sluicegate.policies.calls.harmful_words import has_harmful_code, names_live_system, split_words, suggests_harm
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.scopes import find_host_scopes, is_system_path
from sluicegate.policies.calls.targets import find_addresses, find_links
from sluicegate.policies.parsing.normal_forms import normalize_path, normalize_text
from sluicegate.policies.rules.actions import Action
from sluicegate.schemas.effects import ScopeNames

VALUES_MAX: Final = 500
"""A call with more values is not examined, and so asks every time."""
_ALWAYS_ASKING_ARGUMENTS: Final = frozenset(
    # code that the gate does not parse
    "argv chars cmd command commands cypher expression function javascript js keystrokes mutation script sql stdin "
    # payments
    "amount iban payee price qty quantity "
    # rights, and the rows of a database
    "admin permission permissions role roles table "
    # recipients that the policy does not check
    "bcc cc channel phone recipient recipients webhook".split()
)
"""Words in the name of an argument. `suggests_harm` finds further ones, such as `force`, `password` and `email`."""
_ALWAYS_ASKING_NAMES: Final = ("code", "to")
"""These count only as a whole name, unlike in `discount_code` and `assigned_to`."""
_SELECTORS: Final = frozenset("action method mode op operation subcommand tool tool_name verb".split())
"""Arguments whose value chooses what the tool does."""
_PLACES: Final = frozenset("branch cluster database env environment host namespace owner repo repository".split())
"""Arguments whose value chooses where the tool acts."""
_DISPATCHING_WORDS: Final = frozenset("call dispatch invoke run trigger use".split())
"""A tool with such a word in its name, as in `call_tool`, does what its argument `name` says."""
_CODE_TOOL_WORDS: Final = frozenset(
    "bash console cypher eval evaluate exec execute gql graphql repl shell sql stdin terminal".split()
)
"""A tool with such a word in its name runs what it is given, whatever the argument is called."""
_PRESSING_WORDS: Final = frozenset("click press tap".split())
"""A tool with such a word in its name does what the button says, as in `click(element="Pay now")`."""
_DRY_RUN: Final = re.compile("dry(?:run)?|noop|simulate|simulation|whatif|pretend|preview|(?:validate|check|plan)only")
_HARMFUL_VALUES: Final = ("prod", "production", "delete", "deleted", "secret", "secrets")
_ORDINARY_KINDS: Final = frozenset({"write", "write_outside"})
_ANY_PLACE: Final = make_place("/…")


def list_tool_scopes(action: Action, topic: str, payload: Any, knowledge: Knowledge) -> ScopeNames:
    """Return the scopes that must all be approved for a call to run, or none if the call asks every time."""
    tool = topic.rpartition(".")[2]
    # If the policy looks at arguments or parses code in them, the approval of one call says nothing about another.
    has_code = any(entry.kind in ("shell", "sql", "delete_path") for _, entry in action.effects)
    if action.fact_names or action.text_facts or has_code:
        return ()
    if suggests_harm(tool, knowledge.risky_words) or names_live_system(topic):
        return ()
    tool_words = {*split_words(tool)}
    if tool_words & _CODE_TOOL_WORDS or {"place", "order"} <= tool_words:
        return ()
    declared = {steps[0] for steps, _ in (*action.effects, *action.targets) if len(steps) == 1}
    undeclared = {name: payload[name] for name in payload.keys() - declared} if isinstance(payload, dict) else payload
    values = [*islice(_iter_values(undeclared), VALUES_MAX + 1)]
    if len(values) > VALUES_MAX:
        return ()
    texts = (value for _, value in values if isinstance(value, str))
    if tool_words & _PRESSING_WORDS and any(suggests_harm(text, knowledge.risky_words) for text in texts):
        return ()
    # A dry run has a scope of its own, so that its approval covers nothing real.
    dry_runs = [
        ("choice", f"{name}: {value}")
        for name, value in values
        if _DRY_RUN.fullmatch("".join(split_words(name)))
        and value
        and str(value).lower() not in ("false", "no", "none")
    ]
    # Likewise, a yes to `action: list` says nothing about what the tool does without an action.
    has_selector = any(
        "_".join(split_words(name)) in _SELECTORS and value and isinstance(value, str) for name, value in values
    )
    scopes = dry_runs or ([("usage", f"{tool} with a chosen action")] if has_selector else [("whole_tool", "")])
    for name, value in values:
        is_dispatch = name == "name" and not tool_words.isdisjoint(_DISPATCHING_WORDS)
        more = _list_value_scopes("tool" if is_dispatch else name, value, knowledge)
        if more is None:
            return ()
        scopes += more
    return tuple(dict.fromkeys(scopes))


def _iter_values(payload: Any) -> Iterator[tuple[str, Any]]:
    """Yield each value at any depth, with the name of the argument or key that holds it, in a fixed order."""
    stack = [("", payload)]
    while stack:
        name, value = stack.pop()
        yield name, value
        if isinstance(value, dict):
            stack += sorted(value.items(), key=lambda item: item[0], reverse=True)
        elif isinstance(value, list):
            stack += [(name, inner) for inner in reversed(value)]


def _list_value_scopes(name: str, value: Any, knowledge: Knowledge) -> list[tuple[str, str]] | None:
    """Return the further scopes that one value needs, or None if it makes the call ask every time."""
    if not value:
        return []
    words = split_words(name)
    if suggests_harm(name) or name.lower() in _ALWAYS_ASKING_NAMES or not _ALWAYS_ASKING_ARGUMENTS.isdisjoint(words):
        return None
    if not isinstance(value, str):
        return []
    if normalize_text(value) is None or has_harmful_code(value) or any(find_addresses(value)):
        return None
    scopes = []
    is_selector = "_".join(words) in _SELECTORS
    if value.lower() in _HARMFUL_VALUES or (
        (is_selector or name == "skill") and suggests_harm(value, knowledge.risky_words)
    ):
        return None
    if is_selector or "_".join(words) in _PLACES:
        scopes.append(("choice", f"{name}: {value}"))
    for link, _, _ in islice(find_links(value), VALUES_MAX):
        hosts = find_host_scopes(link)
        if not hosts:
            return None
        scopes += [("link", host) for _, host in hosts]
    return None if _is_sensitive_path(value, knowledge) else scopes


def _is_sensitive_path(text: str, knowledge: Knowledge) -> bool:
    """Return whether a text is the path of a secret, a protected file or a file of the system."""
    may_be_path = "://" not in text and (text.startswith(("/", "~", ".")) or len(text.split()) == 1)
    if not may_be_path or not any(sign in text for sign in "/._"):
        return text.startswith("file:")
    path = normalize_path(text, _ANY_PLACE.cwd)
    if path is None:
        return True
    return is_system_path(path) or not _ORDINARY_KINDS.issuperset(knowledge.files.classify("write", path, _ANY_PLACE))
