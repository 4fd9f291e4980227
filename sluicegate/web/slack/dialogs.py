"""Build the Slack dialog in which a reviewer reads and decides a request. Pure.

Text that others wrote is sent as plain or preformatted text, so Slack turns nothing in it into links, mentions or
formatting. If a request cannot be shown in full, its dialog offers only a denial:

    >>> verdict_field = build_form("request-1", content=None)["blocks"][1]
    >>> [option["value"] for option in verdict_field["element"]["options"]]
    ['deny']
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any, Final

from sluicegate.clients.desk.request import (
    PROBES_NOTICE,
    Request,
    describe_findings,
    describe_identical_call,
    describe_lookup,
)
from sluicegate.text.safe_text import escape_line

Block = dict[str, Any]
CALLBACK: Final = "sluicegate.decide"
VERDICT: Final = "verdict"
REASON: Final = "reason"
"""Ids of the dialog, and of its two fields."""
APPROVE_CONVERSATION: Final = "approve_conversation"
"""The answer that approves a request for the rest of its conversation."""
TEXT_CHARS_MAX: Final = 2_900
"""Slack takes 3,000 characters in a block."""
BLOCKS_MAX: Final = 40
"""Slack takes 100 blocks, but nobody reads that much in a dialog."""
REASON_CHARS_MAX: Final = 500


def _to_text(text: str) -> Block:
    return {"type": "plain_text", "text": text, "emoji": False}


def _to_section(text: str) -> Block:
    return {"type": "section", "text": _to_text(escape_line(text, TEXT_CHARS_MAX - 10))}


def _iter_quotation(label: str, text: str | None) -> Iterator[Block]:
    """Yield a label and then the whole text, split into blocks; nothing for an empty text.

    Invisible characters in the text must already be escaped.
    """
    if not text:
        return
    yield {"type": "context", "elements": [_to_text(label)]}
    for start in range(0, len(text), TEXT_CHARS_MAX):
        part = {"type": "text", "text": text[start : start + TEXT_CHARS_MAX]}
        yield {"type": "rich_text", "elements": [{"type": "rich_text_preformatted", "elements": [part]}]}


def build_notice(*paragraphs: str) -> Block:
    """Return a dialog that only says something."""
    blocks = [_to_section(text) for text in paragraphs]
    return {"type": "modal", "title": _to_text("Sluicegate"), "close": _to_text("Close"), "blocks": blocks}


def list_content(request: Request, earlier_calls: Sequence[str]) -> list[Block] | None:
    """Return all that a reviewer needs to know; None if it cannot be decrypted or is too long for a dialog."""
    details = {"Agent": request.agent_id, "Topic": request.topic, "Risk": request.tier, "For": request.on_behalf_of}
    checks = (*describe_lookup(request), *describe_findings(request))
    blocks = [
        *map(_to_section, (request.reason, *request.more_reasons)),
        *(_to_section(describe_identical_call(call)) for call in request.identical_calls),
        {"type": "section", "fields": [_to_text(escape_line(f"{k}: {v}", 500)) for k, v in details.items() if v]},
        *_iter_quotation("What the gate found in this call", "\n".join(effect.text for effect in request.effects)),
        *(block for label, text in checks for block in _iter_quotation(label[0].upper() + label[1:], text)),
        *_iter_quotation("The whole payload", request.payload),
        *_iter_quotation("Limits", escape_line(json.dumps(request.constraints), 10_000) if request.constraints else ""),
        *_iter_quotation("What the agent says (not verified)", request.context),
        *_iter_quotation("What the user asked for, as the agent's adapter reports it", request.user_request),
        *_iter_quotation("The calls before this one", "\n".join(map(escape_line, earlier_calls))),
    ]
    for inquiry in request.inquiries:
        blocks += _iter_quotation(escape_line(f"{inquiry.by} asked the agent"), inquiry.text)
        blocks += _iter_quotation("The agent's answer (not verified)", inquiry.answer)
    if request.may_be_probe:
        blocks.append({"type": "context", "elements": [_to_text(PROBES_NOTICE)]})
    return blocks if request.whole and len(blocks) <= BLOCKS_MAX else None


def build_form(request_id: str, content: list[Block] | None, conversation_sentence: str = "") -> Block:
    """Return the dialog in which a person decides. Nothing is preselected, and without content they can only deny.

    ``conversation_sentence`` says, as safe text, what an approval for the conversation also covers. That answer is
    offered only if the whole sentence fits into a block.
    """
    answers = {} if content is None else {"approve": "Approve"}
    offer: list[Block] = []
    if content is not None and 0 < len(conversation_sentence) <= TEXT_CHARS_MAX:
        answers[APPROVE_CONVERSATION] = "Approve for this conversation"
        offer = [
            {"type": "context", "elements": [_to_text("If you approve for this conversation")]},
            {"type": "section", "text": _to_text(conversation_sentence)},
        ]
    answers["deny"] = "Deny"
    options = [{"value": value, "text": _to_text(label)} for value, label in answers.items()]
    hidden = _to_section("This request cannot be shown here in full. To approve it, open it in the web UI.")
    fields = [
        {
            "type": "input",
            "block_id": VERDICT,
            "label": _to_text("Your decision"),
            "element": {"type": "radio_buttons", "action_id": VERDICT, "options": options},
        },
        {
            "type": "input",
            "block_id": REASON,
            "optional": True,
            "label": _to_text("Reason (required to deny; the agent sees it)"),
            "element": {"type": "plain_text_input", "action_id": REASON, "max_length": REASON_CHARS_MAX},
        },
    ]
    return {
        "type": "modal",
        "callback_id": CALLBACK,
        "private_metadata": request_id,
        "title": _to_text("Approval needed"),
        "submit": _to_text("Send"),
        "close": _to_text("Cancel"),
        "blocks": [*(content or [hidden]), *offer, *fields],
    }
