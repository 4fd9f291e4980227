"""Describe permits to reviewers, and check the permit that a reviewer has chosen. Pure.

A *permit* is an approval that the gate remembers, so that similar calls do not ask a person again. A request offers
numbered *scopes* that the permit can cover. Before reviewers agree, they are told in plain words what it would allow:

    >>> scopes = [ShownScope(number=1, kind="program", tag="unknown", subject="shopctl")]
    >>> print(describe_permit("helper", "job.coding.bash", scopes, Permit(uses_max=20, lasts_sec=3600, scopes=[1])))
    helper is no longer asked about running “shopctl”, also with other arguments. This holds ... 20 times within 1 h.

Each text is a template that the caller may translate. The words in quotation marks come from the agent.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from sluicegate.policies.people.requests import check_permit
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import (
    Permit,
    Scope,
    ScopeDuration,
)
from sluicegate.schemas.ids import is_token_conversation
from sluicegate.schemas.titles import Title, TitleReader
from sluicegate.text.safe_text import escape_line

Translate = Callable[[str], str]
TEXTS: Final = {
    "target": "reaching “{subject}” with {topic}",
    "target/send": "sending data to “{subject}” with {topic}",
    "program": "running “{subject}”, also with other arguments",
    "command": "running exactly “{subject}”",
    "folder": "writing in the folder “{subject}” and below it",
    "path": "running the file “{subject}”",
    "path/clean_up": "deleting “{subject}”",
    "path/delete": "deleting or overwriting “{subject}”",
    "path/protected": "changing the protected file “{subject}”",
    "path/secrets": "reading the secret “{subject}”",
    "same_call": "this call of {topic} with the same arguments",
    "same_targets": "calls of {topic} for “{subject}”, also with other texts",
    "tool": "any call of {topic}, whatever its arguments",
    "branches": "pushing branches other than default and release branches to “{subject}”",
    "whole_program": "“{subject}” with any subcommand that does not sound dangerous",
    "usage": "“{subject}” with other arguments that do not sound dangerous",
    "input": "feeding any input to “{subject}”",
    "package": "downloading the package “{subject}”",
    "code": "running any {subject} code, whatever it does",
    "scripts": "running any script or program that the agent writes, whatever it does",
    "host": "fetching any page of “{subject}” without a query or a body",
    "page": "fetching “{subject}” again",
    "code_folder": "running code in the folder “{subject}” and below it",
    "paths": "giving programs paths in the folder “{subject}” and below it",
    "whole_tool": "any call of {topic} whose arguments do not sound dangerous",
    "choice": "calls with “{subject}”",
    "link": "calls with links to “{subject}”",
    "offer": "A yes also covers {scopes}, {limits}.",
    "also": ", and ",
    "unreadable": "(cannot be shown)",
    "sentence": "{agent} is no longer asked about {scopes}. This holds {limits}.",
    "and": ", nor about ",
    "conversation": "only in this conversation, at most {uses} times within {time}",
    "token": "in every chat with this token until it is idle for 30 min, at most {uses} times within {time}",
    "time": "in all conversations, at most {uses} times within {time}",
    "budget": "{limits}, for amounts of up to {amount} USD in all",
    "sec": "{count} s",
    "min": "{count} min",
    "h": "{count} h",
    "days": "{count} days",
}


class ShownScope(msgspec.Struct, frozen=True):
    """One thing that a permit can name.

    Attributes:
        number: What `Permit.scopes` lists to choose it.
        kind: Such as `target`, `program` or `folder`.
        tag: The risk tag that it lifts; empty if it lifts a rule that asks without one.
        subject: The target, program or folder, in the agent's words and as safe text; None if it cannot be decrypted.
    """

    number: int
    kind: str
    tag: str
    subject: str | None


def open_offers(
    offers: Sequence[Sequence[Scope]], reader: TitleReader | None, permit_ids: Sequence[str] = ()
) -> list[tuple[ShownScope, ...]]:
    """Return the numbered scopes of several offers, with one call of ``reader`` for all their subjects.

    A subject is None if there is no reader, or if it cannot be decrypted now. A reviewer's reader needs the
    ``permit_ids`` of the offers.
    """
    named = zip(permit_ids, offers, strict=False)
    grounds = [permit_id for permit_id, scopes in named for scope in scopes if scope.subject is not None]
    sealed = [scope.subject for scopes in offers for scope in scopes if scope.subject is not None]
    titles: list[Title | None] = []
    with contextlib.suppress(Unavailable):
        titles = [] if reader is None else reader.open(sealed, grounds)
    opened = iter(titles)

    def show(number: int, scope: Scope) -> ShownScope:
        title = None if scope.subject is None else next(opened, None)
        return ShownScope(number, scope.kind, scope.tag, None if title is None else escape_line(title.text, 2_000))

    return [tuple(show(number, scope) for number, scope in enumerate(scopes, 1)) for scopes in offers]


def build_scopes(scopes: Sequence[Scope], lasts: ScopeDuration, reader: TitleReader | None) -> tuple[ShownScope, ...]:
    """Return those scopes of one offer that may last for a time, or only for the conversation; see `open_offers`."""
    (shown,) = open_offers([scopes], reader)
    return tuple(one for one, scope in zip(shown, scopes, strict=True) if scope.lasts == lasts)


def describe_scope(scope: ShownScope, topic: str, translate: Translate = str) -> str:
    """Say what a scope covers, as words that follow "is no longer asked about"."""
    if scope.subject is None:
        subject = translate(TEXTS["unreadable"])
    else:
        # The agent's text must not close our quotation marks, in English or in German.
        subject = scope.subject.replace("”", '"').replace("“", '"')
    template = TEXTS.get(f"{scope.kind}/{scope.tag}") or TEXTS.get(scope.kind, "“{subject}”")
    if scope.kind == "program" and (remote := subject.removeprefix("git push ")) != subject:
        template, subject = TEXTS["branches"], remote
    return translate(template).format(subject=subject, topic=topic)


def format_span(sec: int, translate: Translate = str) -> str:
    """Format seconds exactly, in the largest unit that fits."""
    # Each unit has its name, its length in seconds, and the smallest count for which it is used.
    units = (("days", 86_400, 2), ("h", 3_600, 1), ("min", 60, 1), ("sec", 1, 0))
    unit, length = next((unit, length) for unit, length, least in units if sec % length == 0 and sec >= least * length)
    return translate(TEXTS[unit]).format(count=sec // length)


def describe_permit(
    agent_id: str, topic: str, scopes: Sequence[ShownScope], permit: Permit, translate: Translate = str
) -> str:
    """Say in a sentence all that a permit does."""
    chosen = [describe_scope(scope, topic, translate) for scope in scopes if scope.number in permit.scopes]
    template = translate(TEXTS["conversation" if permit.conversation_only else "time"])
    limits = template.format(uses=permit.uses_max, time=format_span(permit.lasts_sec, translate))
    if permit.budget_usd is not None:
        limits = translate(TEXTS["budget"]).format(limits=limits, amount=f"{permit.budget_usd:.10g}")
    return translate(TEXTS["sentence"]).format(
        agent=agent_id, scopes=translate(TEXTS["and"]).join(chosen), limits=limits
    )


def describe_conversation_offer(
    topic: str, conversation: str | None, scopes: Sequence[ShownScope], permit: Permit, translate: Translate = str
) -> str:
    """Say in one sentence what an approval also covers, if it is given for the rest of the conversation.

    The gate cannot tell apart the chats of a client that names no conversation, and the sentence says so.
    """
    covered = translate(TEXTS["also"]).join(describe_scope(scope, topic, translate) for scope in scopes)
    limits = translate(TEXTS["token" if is_token_conversation(conversation) else "conversation"]).format(
        uses=permit.uses_max, time=format_span(permit.lasts_sec, translate)
    )
    return translate(TEXTS["offer"]).format(scopes=covered, limits=limits)


def complete_permit(chosen: Permit, maximum: Permit | None, scopes: Sequence[ShownScope]) -> Permit:
    """Fill in the defaults of a chosen permit, and return it. Raises BadInput if it exceeds the offered ``maximum``.

    If no scopes were chosen, the permit covers the same call again, provided that this scope is offered. If no budget
    was chosen, the permit gets the largest budget on offer.
    """
    if maximum is None:
        raise BadInput("nothing about this job can be remembered; approve it without a permit")
    numbers = sorted({*chosen.scopes}) or [scope.number for scope in scopes if scope.kind == "same_call"]
    budget_usd = maximum.budget_usd if chosen.budget_usd is None else chosen.budget_usd
    permit = msgspec.structs.replace(chosen, scopes=numbers, budget_usd=budget_usd)
    if (fault := check_permit(permit, maximum)) is not None:
        raise BadInput(fault)
    return permit
