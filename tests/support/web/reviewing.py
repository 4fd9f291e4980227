"""Requests with titles and rich payloads for `web_world.Page`, and a clock that stands still."""

from __future__ import annotations

import base64
import struct
import zlib
from typing import Any

from sluicegate.schemas.events import Fact, Permit, Scope
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import Title, TitlePart, seal_title
from tests.support.web.web_world import WebUi


def advance(web_ui: WebUi, by_ms: int = 0) -> None:
    """Move the web UI's clock, and stop it there."""
    at_ms = web_ui.app_state.clock() + by_ms
    web_ui.app_state.clock = lambda: at_ms


def verdicts(web_ui: WebUi) -> list[tuple[Any, ...]]:
    """What was sent to the desk besides claims: the action, the request and the reason."""
    return [item[1:4] for item in web_ui.done if item[1] != "claim"]


def refund(web_ui: WebUi, number: int, payload: Any = None, *, customer: str = "Acme Ltd", **overrides: Any) -> str:
    """The request `r<number>`; a higher number is less urgent."""
    title = Title(
        (TitlePart("Refund order "), TitlePart(f"A-{number}", True), TitlePart(" to "), TitlePart(customer, True))
    )
    amount = 1200.5 + number
    usual: dict[str, Any] = {
        "agent_id": "supporter",
        "topic": "job.support.refund",
        "reason": "A refund above 500 US dollars needs a person",
        "tier": "medium",
        "title": seal_title(title, NoKeyring(), ""),
        "left_sec": 1200 + 300 * number,
        "facts": [Fact(name="amount_usd", value=amount, source="payload")],
    }
    return web_ui.desk.ask(
        f"r{number}", payload or {"order": f"A-{number}", "total_usd": amount}, **{**usual, **overrides}
    )


def offer_conversation(program: str | None = "shopctl") -> dict[str, Any]:
    """The fields of a request that offers to cover a program for the rest of a conversation, as its third scope.

    None stands for a name that cannot be decrypted.
    """
    subject = None if program is None else seal_title(Title((TitlePart(program, True),)), NoKeyring(), "")
    scopes = [Scope(tag="", kind=kind, digests=[kind], rules=["r"]) for kind in ("same_call", "tool")]
    scopes.append(Scope(tag="unknown", kind="whole_program", lasts="conversation", digests=["d"], subject=subject))
    permit = Permit(uses_max=20, lasts_sec=3_600, scopes=[3], conversation_only=True)
    return {"offered_scopes": scopes, "conversation_permit": permit}


def png(width: int = 240, height: int = 80, extra: bytes = b"tEXt", after: bytes = b"") -> str:
    """A grey gradient as a `data:` address, with an ``extra`` chunk."""
    pixels = zlib.compress((b"\0" + bytes(at % 256 for at in range(width))) * height)
    chunks = b"IHDR" + struct.pack(">IIB4x", width, height, 8), extra + b"a\0b", b"IDAT" + pixels, b"IEND"
    body = b"".join(
        struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk)) for chunk in chunks
    )
    return "data:image/png;base64," + base64.b64encode(b"\x89PNG\r\n\x1a\n" + body + after).decode()


def rich(count: int) -> dict[str, Any]:
    """A payload with code, a table and an image; ``count`` changes one line, one row and one value."""
    script = [f"UPDATE stock SET held = {count if at == 12 else 0} WHERE id = {at};" for at in range(20)]
    items = [{"sku": "CHAIR-7", "count": count, "usd": 310}, {"sku": "DESK-2", "count": 1, "usd": 580.5}]
    return {"items": items, "order": {"id": "A-1", "parcels": count}, "receipt": png(), "sql": "\n".join(script)}
