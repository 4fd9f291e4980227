"""Turn a published policy back into files, so that people can edit or download it. Pure.

The log has the content of each document, but neither its comments nor the order of its keys. If the caller has an
original file with the same content, `export_document` returns that file's text. Otherwise it generates a text, with
keys such as `id` and `match` first.
"""

from __future__ import annotations

import io
import json
import zipfile
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import msgspec
import yaml

from sluicegate.files.reading import read_source
from sluicegate.policies.rules.formatting import canonicalize
from sluicegate.policies.snapshot.load import FILES_MAX, Bundle

_LEADING_KEYS: Final = ("version", "id", "name", "topics", "match", "decision", "reason")


def encode_content(published: Any) -> bytes:
    """Encode a published document for comparison. Its numbers are already canonical, so RFC 8785 is not needed."""
    return msgspec.json.encode(published, order="sorted")


def export_document(bundle: Bundle, name: str, *originals: Mapping[str, str]) -> str:
    """Return a document's text: an equal one from ``originals``, to keep its comments, or a generated one."""
    content = encode_content(bundle.documents[name])
    matching = (texts[name] for texts in originals if name in texts and _parse_content(name, texts[name]) == content)
    return next(matching, None) or _dump_document(name, content)


@lru_cache(maxsize=FILES_MAX + 1)
def _parse_content(name: str, text: str) -> bytes | None:
    source = read_source(name, text)
    if source.root is None or source.faults:
        return None
    return encode_content(json.loads(canonicalize(source.root.to_plain())))


@lru_cache(maxsize=FILES_MAX + 1)
def _dump_document(name: str, content: bytes) -> str:
    document = json.loads(content, object_pairs_hook=_order_keys)
    # Our reader refuses some plain words that YAML allows, so the second try quotes every text.
    for dumper in () if name.endswith(".json") else (_PlainDumper, _QuotingDumper):
        text = yaml.dump(document, Dumper=dumper, sort_keys=False, allow_unicode=True, width=100)
        if _parse_content(name, text) == content:
            return text
    return json.dumps(document, indent=2, ensure_ascii=False) + "\n"


def _order_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return a mapping with the `_LEADING_KEYS` first. The other keys keep their order."""
    positions = {key: position for position, key in enumerate(_LEADING_KEYS)}
    return dict(sorted(pairs, key=lambda pair: positions.get(pair[0], len(positions))))


class _PlainDumper(yaml.SafeDumper):
    """A YAML dumper that writes lists of scalars in flow style."""

    def represent_sequence(self, tag: str, sequence: Any, flow_style: bool | None = None) -> yaml.SequenceNode:
        return super().represent_sequence(tag, sequence, not any(isinstance(item, dict | list) for item in sequence))


class _QuotingDumper(_PlainDumper):
    def represent_scalar(self, tag: str, value: Any, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, '"' if tag.endswith(":str") else style)


def build_zip(folder: str, texts: Mapping[str, str]) -> bytes:
    """Return a ZIP file with these texts in one folder."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as zip_file:
        for name, text in sorted(texts.items()):
            # On Windows, a name with a backslash could be extracted outside the folder.
            zip_file.writestr(f"{folder}/{name}".replace("\\", "_"), text)
    return content.getvalue()
