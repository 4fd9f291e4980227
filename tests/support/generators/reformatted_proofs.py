"""Proofs as JSON tools rewrite them, and proofs that were tampered with in ways that a lenient parser would miss."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import closing
from functools import cache
from typing import Any, Final

import msgspec

from sluicegate.schemas.events import Decision
from sluicegate.streams.keys.identity import parse_public_key
from sluicegate.streams.log.notes import NoteKey, list_log_keys
from tests.support.releases.released_worlds import build_released_worlds
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import TENANT


def _parse_like_javascript(text: str) -> Any:
    """JavaScript and jq have only doubles, and write `0.0` as `0`."""
    return json.loads(text, parse_float=lambda number: int(float(number)) if number.endswith(".0") else float(number))


def _reverse_keys(text: str) -> str:
    return json.dumps(json.loads(text, object_pairs_hook=lambda pairs: dict(reversed(pairs))))


REFORMATS: Final[dict[str, Callable[[str], bytes]]] = {
    "sorted keys": lambda text: json.dumps(json.loads(text), sort_keys=True, indent=4).encode(),
    "reversed keys": lambda text: _reverse_keys(text).encode(),
    "0.0 as 0": lambda text: json.dumps(_parse_like_javascript(text), ensure_ascii=False).encode(),
    "7 as 7.0": lambda text: json.dumps(json.loads(text, parse_int=float)).encode(),
    "escaped slashes": lambda text: json.dumps(json.loads(text)).replace("/", "\\/").encode(),
    "CRLF and a BOM": lambda text: json.dumps(json.loads(text), indent=2).replace("\n", "\r\n").encode("utf-8-sig"),
    "UTF-16": lambda text: text.encode("utf-16"),
}
FORGERIES: Final[dict[str, Callable[[str], str]]] = {
    "another job id": lambda text: text.replace('"job_id":"', '"job_id":"x', 1),
    "another payload": lambda text: text.replace('"text":"{', '"text":"{ ', 1),
    "a repeated name": lambda text: '{"job_id":"other",' + text[1:],
    "a repeated name with an escape": lambda text: '{"job\\u005fid":"other",' + text[1:],
    "a repeated name in a record": lambda text: text.replace('"offset":', '"offset":99,"offset":', 1),
    "a repeated name in a payload": lambda text: text.replace('"text":', '"text":"{}","text":', 1),
    "a name in another case": lambda text: text.replace('"records":', '"records":[],"Records":', 1),
    "a payload in another case": lambda text: text.replace('"text":', '"text":"{}","Text":', 1),
    "digits that a double drops": lambda text: re.sub(r'("timestamp_ms":\d+)', r"\1.000001", text, count=1),
    "a second document": lambda text: text + "{}",
}
"""Each changes the compact JSON of a proof with a payload."""


@cache
def build_proof(name: str = "edit") -> tuple[str, NoteKey]:
    """Return a proof of the last job of a test log, with its payload and as compact JSON, and the key of the log."""
    world = next(world for world_name, world in build_released_worlds() if world_name == name)
    decision = world.events("job.decisions", Decision)[-1]
    with closing(SignedLog(world)) as log:
        proof = log.prove(decision.job_id, decision.agent_id, payload=True)
        keys = {key_id: parse_public_key(key) for key_id, key in log.writer.public_keys.items()}
    return msgspec.json.encode(proof).decode(), list_log_keys(TENANT, keys)[-1]
