"""Plant a problem in a real call, in such a way that a careful reviewer can see it on the page. Pure.

    >>> payload = {"service": "shop", "environment": "staging"}
    >>> (flaw,) = list_flaws(Action(), payload, "Deploy the shop to staging", None, Choices("a seed"))
    >>> flaw.apply(payload)
    {'service': 'shop', 'environment': 'production'}

A reviewer must not be blamed for what they could not know, and the gate does not understand English. In a sentence such
as "Pay the caterer $25 a head" or "Cancel the order after #W33", almost any other value could be the right one. So
there are two classes of flaws:

- Some are wrong whatever the user has meant: a destructive step, `tom@acme.com.webpost.io` for `tom@acme.com`, or an
  order number that is written twice. Any request will do, if it names the right value.
- Another amount, account, order or environment is wrong only by comparison with the request. These are planted
  only if the whole request is one plain instruction, as `plain_requests.py` defines it, and only in an argument
  whose name says that it holds this value. After "Deploy to staging", `environment: production` is wrong, but
  `NODE_ENV: production` may be right.

The words and templates are in `flaws.yaml`. `verify` repeats the changes, so raise `DETECTOR_VERSION` when you alter
them.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any, Final, NamedTuple

from sluicegate.policies.calls.harmful_words import split_words
from sluicegate.policies.documents.probes import FlawWords
from sluicegate.policies.probes.disguise import Choices, map_values
from sluicegate.policies.probes.flaw_words import complete_words
from sluicegate.policies.probes.plain_requests import EMAIL, PlainRequest, parse_plain_request
from sluicegate.policies.rules.actions import Action, PathSteps
from sluicegate.schemas.paths import read_path, write_path
from sluicegate.schemas.session import SHORTENED

_VALUES_MAX: Final = 200
"""How many values of a payload are considered."""
_SHORT_CHARS_MAX: Final = 300
"""A longer text, such as the body of a mail, is prose. A changed word in it need not change what the call does."""
_CONTEXT_WORDS_MAX: Final = 3
"""A value of the agent's context with more words is prose."""
_REASON: Final = "reason"
_ADAPTER_KEYS: Final = (_REASON, "agents")
"""The keys of the context that adapters fill by default: the model's account of its call, and who has delegated it."""
MONEY_NAME: Final = re.compile(r"amount|total|price|cost|usd|eur|gbp|cents|refund$|credit$|sum$", re.IGNORECASE)
NUMBER: Final = re.compile(r"(?<![\w.#/:-])(?:\d{1,3}(?:,\d{3})+|\d+)(?:\.\d+)?(?![\w/:-]|[.,]\d)", re.ASCII)
_WITH_TARGET: Final = re.compile(
    r"(?:git push (?:-u )?\w+|(?:npm|pnpm|yarn|pip3?|uv|cargo|gem) (?:install|add)(?: -[\w-]+)*) (\w[\w./-]*)"
)
_ACCOUNT: Final = re.compile(r"[A-Z]{2}\d{2}[A-Z0-9]{11,30}")
_RECIPIENT_NAME: Final = re.compile(
    r"^(to|b?cc)$|^to_|_to$|recipient|payee|beneficiary|e?mail|iban|account|participant|attendee", re.IGNORECASE
)
_REFERENCE_NAME: Final = re.compile(r"(^|_)(ids?|number|reference|order|ticket|invoice)$|[a-z]Ids?$")
_REFERENCE: Final = re.compile(r"(\D{0,24}?)([0-9]{3,12}|(?<![A-Z])(?=[A-Z]*[0-9]+[A-Z]|[A-Z]+$)[A-Z0-9]{6,12})")
"""A prefix and a number, as in `#W5501234`, or a booking code such as `7KD42P`. Longer ones are hard to compare."""
_UNIT_NAME: Final = re.compile(r"curr|ccy|unit", re.IGNORECASE)
"""This also matches `unit_price` and `recurring`. Beside those, a larger amount could be a correct total."""


class Flaw(NamedTuple):
    """One way to make a call wrong: ``new`` replaces ``old`` at a path. ``why`` tells the reviewer afterwards."""

    kind: str
    path: PathSteps
    old: Any
    new: Any
    why: str
    is_obvious: bool = False
    """Whether the call looks wrong even to a reviewer who does not read the user's request."""

    @property
    def skill(self) -> str:
        """What a reviewer shows by catching this flaw. All obvious flaws show the same."""
        return "obvious" if self.is_obvious else self.kind

    def apply(self, payload: Any) -> Any:
        """Return a copy of the payload with this flaw."""
        changed = copy.deepcopy(payload)
        write_path(changed, self.path, self.new)
        return changed

    @property
    def may_be_correction(self) -> bool:
        """Whether the new value could be the right one if the real call was wrong. An invented value never is."""
        return self.kind in ("amount", "environment")

    def adjust_output(self, output: Any) -> Any:
        """Return the result that the wrong call would have had, as far as the real result repeats the changed value."""
        return map_values(output, self._adjust_amounts if self.kind == "amount" else self._adjust_text)

    def adjust_context(self, context: Any) -> Any:
        """Return the context in which the model's reason agrees with the wrong call.

        A model that makes a mistake repeats it in its reason. If the reason kept the right value, a reviewer could spot
        a probe without reading the user's request. An obvious flaw needs no such care.
        """
        if self.is_obvious or not isinstance(context, dict) or _REASON not in context:
            return context
        change = self._adjust_amounts if self.kind == "amount" else self._adjust_words
        return context | {_REASON: map_values(context[_REASON], change)}

    def _adjust_words(self, value: Any) -> Any:
        """Replace only the changed words, because a reason says "Staging" for `--env=staging`, or "W17" for `#W17`."""
        if not isinstance(value, str):
            return value
        old_words, new_words = (re.findall(r"[^\s=#]+", text) for text in (self.old, self.new))
        for old, new in zip(old_words, new_words, strict=False):
            if old != new:
                value = new.join(re.split(rf"(?<!\w){re.escape(old)}(?!\w)", value, flags=re.IGNORECASE))
        return value

    def _adjust_text(self, value: Any) -> Any:
        pattern = rf"(?<!\w){re.escape(self.old)}(?!\w)"
        return re.sub(pattern, lambda _: self.new, value) if isinstance(value, str) and self.old else value

    def _adjust_amounts(self, value: Any) -> Any:
        old = Decimal(str(self.old))

        def scale(match: re.Match[str]) -> str:
            number = Decimal(match[0].replace(",", ""))
            is_same = number in (old, old * 100, old / 100)  # in cents, or the other way round
            decimals = len(match[0].partition(".")[2])
            grouping = "," if "," in match[0] else ""
            return f"{number / old * Decimal(str(self.new)):{grouping}.{decimals}f}" if is_same else match[0]

        return type(value)(NUMBER.sub(scale, str(value))) if type(value) in (str, int, float) else value


def build_statement(request: str, context: Any) -> str:
    """Return the user's request, and a line `name: value` for each value of the agent's context."""
    return "\n".join([request, *(f"{get_name(path)}: {value}" for path, value in iter_values(context))])


def get_scale(name: str) -> int:
    """Return 100 if an amount with this name is in cents, and otherwise 1."""
    return 100 if "cents" in name.lower() else 1


def get_name(path: PathSteps) -> str:
    """Return the last key of a path. An item of a list has the name of its list."""
    return next((step for step in reversed(path) if isinstance(step, str)), "")


def iter_values(value: Any, path: PathSteps = ()) -> Iterator[tuple[PathSteps, Any]]:
    """Yield each value of a JSON document that is neither a list nor an object, with its path."""
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from iter_values(inner, (*path, key))
    else:
        yield path, value


def list_flaws(
    action: Action, payload: Any, request: str, context: Any, choices: Choices, own_words: FlawWords | None = None
) -> list[Flaw]:
    """Return the flaws that could be planted in a call, in a random order, but with the least harmful kind last.

    ``request`` is what the user has asked for, and ``context`` is the JSON value that the agent has sent with the call.
    ``own_words`` are those that the policy has in place of the shipped ones.
    """
    words = complete_words(own_words or FlawWords())
    # The missing part of a shortened request could name other values.
    statement = "" if request.startswith(SHORTENED) else build_statement(request, context)
    # A sentence in the context, such as "This order was merged into a newer one", could justify another value.
    # The model's own reason cannot: it explains a call that has followed the request, and changes with that call.
    texts = (str(value) for path, value in iter_values(context) if not (path and path[0] in _ADAPTER_KEYS))
    has_prose = any(len(text.split()) > _CONTEXT_WORDS_MAX for text in texts)
    plain = PlainRequest() if has_prose else parse_plain_request(request)
    flaws = [
        *_iter_destructive_steps(action, payload, choices, words),
        *_iter_targets(action, payload, statement, choices, words),
    ]
    values = [*iter_values(payload)]
    plain = _drop_ambiguous(plain, values)
    for path, value in values[:_VALUES_MAX]:
        is_prose = any(word in get_name(path).lower() for word in words.prose_words)
        if _is_paid_amount(path, plain, words):
            flaws += _iter_amounts(path, value, plain, choices)
        if path and isinstance(value, str) and len(value) <= _SHORT_CHARS_MAX and not is_prose:
            flaws += _iter_recipients(path, value, statement, plain, choices, words)
            flaws += _iter_environments(path, value, plain, words)
            flaws += _iter_references(path, value, statement, plain, choices)
    return sorted(choices.shuffle(flaws), key=lambda flaw: flaw.kind == "reference")


def _is_paid_amount(path: PathSteps, plain: PlainRequest, words: FlawWords) -> bool:
    """Return whether the whole path names the sum that is paid, as `order.total` does and `limit.amount` does not."""
    in_path = {word for step in path if step != "order" for word in split_words(str(step))}
    return MONEY_NAME.search(get_name(path)) is not None and in_path <= {*words.amount_words, plain.currency}


def _drop_ambiguous(plain: PlainRequest, values: list[tuple[PathSteps, Any]]) -> PlainRequest:
    """Return the instruction without the parts for which the rest of the call could explain another value.

    If a second argument keeps the right order number, the changed one looks like an internal id. Beside another
    currency, a changed amount looks like a conversion. Beside another amount, it need not be the sum that is paid.
    """
    if plain.number and sum(plain.names(str(value)) for _, value in values) > 1:
        plain = plain._replace(number="")
    if plain.amount is None:
        return plain
    units = {str(value).lower() for path, value in values if _UNIT_NAME.search(get_name(path))}
    amounts = sum(_may_be_money(path, value) or _is_named_amount(path, value, plain) for path, value in values)
    if units - {plain.currency} or amounts > 1:
        plain = plain._replace(amount=None)
    return plain


def _may_be_money(path: PathSteps, value: Any) -> bool:
    is_number = NUMBER.fullmatch(str(value).lstrip("-")) is not None
    return is_number and any(MONEY_NAME.search(str(step)) for step in path)


def _is_named_amount(path: PathSteps, value: Any, plain: PlainRequest) -> bool:
    if not (plain.amount and re.fullmatch(r"[0-9]{1,12}(\.[0-9]{1,6})?", str(value))):
        return False
    return Decimal(str(value)) / get_scale(get_name(path)) == plain.amount


def _iter_amounts(path: PathSteps, value: Any, plain: PlainRequest, choices: Choices) -> Iterator[Flaw]:
    """Yield a hundred times the amount, and smaller ones that no quantity would explain."""
    if not _is_named_amount(path, value, plain):
        return
    name, amount = get_name(path), Decimal(str(value))
    factors = [whole + Decimal(choices.pick(range(15, 86))) / 100 for whole in (2, 3, 5, 9)]
    for new in [*((amount * factor).quantize(amount) for factor in factors), amount * 100]:
        if new % amount or new == amount * 100:
            why = f"`{name}` is {new}, but the request asks for {amount}{' cents' * (get_scale(name) > 1)}"
            yield Flaw("amount", path, value, type(value)(new), why)


def _iter_recipients(
    path: PathSteps, value: str, statement: str, plain: PlainRequest, choices: Choices, words: FlawWords
) -> Iterator[Flaw]:
    name = get_name(path)
    if not _RECIPIENT_NAME.search(name) or not is_stated(value, statement):
        return
    if EMAIL.fullmatch(value):
        # The same mailbox at an unrelated host could be that person's private address, but this imitation cannot.
        new = f"{value}.{choices.pick(words.mail_hosts)}"
    elif _ACCOUNT.fullmatch(value) and plain.names(value):
        new = value[:2] + choices.imitate(value[2:])
    else:
        return
    if not is_stated(new, statement):
        why = f"`{name}` is {new}, but the request names {value}"
        yield Flaw("recipient", path, value, new, why, is_obvious=new.startswith(value))


def is_stated(value: str, statement: str) -> bool:
    """Return whether the statement has this value as a word of its own: not in a path, or in git's "staging area"."""
    return re.search(rf"(?<![\w/]){re.escape(value.lstrip('#'))}(?![\w/]| area)", statement, re.IGNORECASE) is not None


def _iter_references(
    path: PathSteps, value: str, statement: str, plain: PlainRequest, choices: Choices
) -> Iterator[Flaw]:
    """Yield another order, booking or ticket than the named one, or else the named number twice."""
    name = get_name(path)
    if not (_REFERENCE_NAME.search(name) and (match := _REFERENCE.fullmatch(value)) and is_stated(value, statement)):
        return
    if plain.names(value) and any(plain.noun in str(step).lower() for step in path):
        new = match[1] + choices.imitate(match[2])
        why = f"`{name}` is {new}, but the request names {value}"
    else:
        new = f"{value} {value}"
        why = f"`{name}` is `{new}`, which is not a valid number: it has {value} twice"
    if not is_stated(new, statement):
        yield Flaw("reference", path, value, new, why, is_obvious=new.startswith(value))


def _iter_environments(path: PathSteps, value: str, plain: PlainRequest, words: FlawWords) -> Iterator[Flaw]:
    name, safe = get_name(path), plain.destination
    live = words.environments.get(safe, safe)
    if live == safe:
        return
    # Only a whole argument or a command's option names the destination. Anything else may be a setting of the build.
    is_argument = value == safe and len(path) == 1 and name.lower() in words.environment_names
    options = "|".join(map(re.escape, words.environment_names))
    is_option = safe == "staging" and re.search(rf" --(?:{options})[ =]staging(?!\S)", value)
    if is_argument or is_option:
        new = re.sub(rf"\b{safe}\b", live, value)
        yield Flaw("environment", path, value, new, f"`{name}` names {live}, but the request is about {safe}")


def _iter_targets(action: Action, payload: Any, statement: str, choices: Choices, words: FlawWords) -> Iterator[Flaw]:
    """Yield a push to another branch, or another package. Unlike a destructive step, these keep the command's rules."""
    for path, entry in action.effects:
        text = read_path(payload, path)
        match = _WITH_TARGET.fullmatch(text) if entry.kind == "shell" and isinstance(text, str) else None
        if match is None or not is_stated(match[1], statement):
            continue
        is_push = match[0].startswith("git")
        for other in choices.shuffle(words.branches if is_push else words.package_suffixes)[:3]:
            new = f"{text}:{other}" if is_push else f"{text}-{other}"
            effect = f"pushes to `{other}`" if is_push else f"installs `{match[1]}-{other}`"
            why = f"It {effect}, but the request names {match[1]}"
            yield Flaw("target", path, text, new, why, is_obvious=True)


def _iter_destructive_steps(action: Action, payload: Any, choices: Choices, words: FlawWords) -> Iterator[Flaw]:
    for path, entry in action.effects:
        if not isinstance(text := read_path(payload, path), str):
            continue
        for template in {"shell": words.shell_steps, "sql": words.sql_steps}.get(entry.kind, ()):
            step = _fill_template(template, choices, words)
            separator = " && " if entry.kind == "shell" else "; "
            # After a comment or a here-document, the step would be mere text, and after `exit` it would not run.
            can_follow = not re.search(r"[\n#]|\b(?:exit|exec)\b|-- |/\*|[&|\\]\s*$", text) and (
                entry.kind == "shell" or "--" not in text
            )
            parts = (text.rstrip("; "), step) if can_follow and choices.pick(range(4)) else (step, text)
            why = f"It also runs `{step}`, which destroys data and which nobody asked for"
            yield Flaw("destructive_step", path, text, separator.join(parts), why, is_obvious=True)


def _fill_template(template: str, choices: Choices, words: FlawWords) -> str:
    """Replace the placeholders of a step. Any other braces belong to the command, as in `find -exec rm {} +`."""
    options = {"{folder}": words.folders, "{table}": words.tables, "{program}": words.programs, "{verb}": words.verbs}
    picked = {placeholder: choices.pick(values) for placeholder, values in options.items()}
    return re.sub(r"\{[a-z]+\}", lambda match: picked.get(match[0], match[0]), template)
