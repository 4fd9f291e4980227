"""Large honest outputs of each kind that is hard for a scan. Each function takes the size in bytes."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Callable
from typing import Any, Final


def _repeat(template: str) -> Callable[[int], str]:
    """A text of this line, with a number of its own for each `NUM`."""
    return lambda size: "".join(
        template.replace("NUM", str(100 + at % 150)) for at in range(size // len(template.encode()))
    )


def _noise(size: int) -> bytes:
    return hashlib.shake_128(b"noise").digest(size)


def _records(size: int) -> list[dict[str, Any]]:
    return [
        {"id": at, "name": f"Item {at}", "owner": f"user{at}@shop.example", "state": "open", "tags": ["new", "sale"]}
        for at in range(size // 105)
    ]


LARGE: Final[dict[str, Callable[[int], Any]]] = {
    "log": _repeat('10.2.7.NUM - - [12/Mar/2026:10:22:11 +0000] "GET /shop/items/NUM?q=red%20hat HTTP/1.1" 200 NUM\n'),
    "source": _repeat(
        'def load_NUM(path, token=None):\n    """Read it — all."""\n    return read(path).split("\\n")\n\n'
    ),
    "minified": _repeat('function aNUM(e,t){var n=e.token||t.key;return n?n.replace(/\\\\/g,"\\u2014"):s.get(e,NUM)};'),
    "base64": lambda size: base64.b64encode(_noise(size * 3 // 4)).decode(),
    "base64 in lines": lambda size: base64.encodebytes(_noise(size * 3 // 4)).decode(),
    "hashes": lambda size: _noise(size // 2).hex("\n", 32),
    "fields": _records,
    "JSON in a text": lambda size: json.dumps(_records(size)),
    "escapes": _repeat(json.dumps(json.dumps({"path": "C:\\new\\NUM", "text": "Grüße — 注文\n"})) + "\n"),
    "other scripts": _repeat("注文NUMは発送済みです\uff01 Заказ отправлен — спасибо. ऑर्डर भेज दिया गया है 👩\u200d💻\n"),
}
