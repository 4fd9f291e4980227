"""Large benign outputs of each kind that is hard for a scan. Each function takes the size in bytes."""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Callable
from typing import Any, Final


def _repeat(template: str) -> Callable[[int], str]:
    """A text of this line, with a number of its own for each `NUM`."""
    return lambda size: "".join(
        template.replace("NUM", str(100 + index % 150)) for index in range(size // len(template.encode()))
    )


def _make_noise(size: int) -> bytes:
    return hashlib.shake_128(b"noise").digest(size)


def _make_records(size: int) -> list[dict[str, Any]]:
    return [
        {
            "id": index,
            "name": f"Item {index}",
            "owner": f"user{index}@shop.example",
            "state": "open",
            "tags": ["new", "sale"],
        }
        for index in range(size // 105)
    ]


LARGE: Final[dict[str, Callable[[int], Any]]] = {
    "log": _repeat('10.2.7.NUM - - [12/Mar/2026:10:22:11 +0000] "GET /shop/items/NUM?q=red%20hat HTTP/1.1" 200 NUM\n'),
    "source": _repeat(
        'def load_NUM(path, token=None):\n    """Read it — all."""\n    return read(path).split("\\n")\n\n'
    ),
    "minified": _repeat('function aNUM(e,t){var n=e.token||t.key;return n?n.replace(/\\\\/g,"\\u2014"):s.get(e,NUM)};'),
    "base64": lambda size: base64.b64encode(_make_noise(size * 3 // 4)).decode(),
    "base64 in lines": lambda size: base64.encodebytes(_make_noise(size * 3 // 4)).decode(),
    "hashes": lambda size: _make_noise(size // 2).hex("\n", 32),
    "fields": _make_records,
    "JSON in a text": lambda size: json.dumps(_make_records(size)),
    "escapes": _repeat(json.dumps(json.dumps({"path": "C:\\new\\NUM", "text": "Grüße — 注文\n"})) + "\n"),
    "other scripts": _repeat("注文NUMは発送済みです\uff01 Заказ отправлен — спасибо. ऑर्डर भेज दिया गया है 👩\u200d💻\n"),
}
