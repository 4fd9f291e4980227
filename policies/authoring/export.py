"""A published policy as files again. The log has its content, but neither comments nor the order of keys. Pure."""

from __future__ import annotations

import io
import json
import zipfile
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import msgspec
import yaml

from sluicegate.policies.changes.wording import canonical
from sluicegate.policies.snapshot.load import FILES_MAX, Bundle
from sluicegate.schemas.files.reading import read_source

_FIRST: Final = ("version", "id", "name", "topics", "match", "decision", "reason")


def content_of(published: Any) -> bytes:
    """A document from the log, to compare. Its numbers are canonical already, and this is much faster than RFC 8785."""
    return msgspec.json.encode(published, order="sorted")


def text_of(bundle: Bundle, name: str, *known: Mapping[str, str]) -> str:
    """A text with exactly the content of a document: one of the ``known`` ones, with its comments, or a new one."""
    content = content_of(bundle.documents[name])
    fitting = (texts[name] for texts in known if name in texts and _content(name, texts[name]) == content)
    return next(fitting, None) or _written(name, content)


@lru_cache(maxsize=FILES_MAX + 1)
def _content(name: str, text: str) -> bytes | None:
    source = read_source(name, text)
    return None if source.root is None or source.faults else content_of(json.loads(canonical(source.root.plain())))


@lru_cache(maxsize=FILES_MAX + 1)
def _written(name: str, content: bytes) -> str:
    document = json.loads(content, object_pairs_hook=_ordered)
    # Our reader refuses some plain words that YAML allows, so the second try quotes every text.
    for dumper in () if name.endswith(".json") else (_Plain, _Quoting):
        text = yaml.dump(document, Dumper=dumper, sort_keys=False, allow_unicode=True, width=100)
        if _content(name, text) == content:
            return text
    return json.dumps(document, indent=2, ensure_ascii=False) + "\n"


def _ordered(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    return dict(sorted(pairs, key=lambda pair: _FIRST.index(pair[0]) if pair[0] in _FIRST else len(_FIRST)))


class _Plain(yaml.SafeDumper):
    """Writes a list of words on one line."""

    def represent_sequence(self, tag: str, sequence: Any, flow_style: bool | None = None) -> yaml.SequenceNode:
        return super().represent_sequence(tag, sequence, not any(isinstance(each, dict | list) for each in sequence))


class _Quoting(_Plain):
    def represent_scalar(self, tag: str, value: Any, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, '"' if tag.endswith(":str") else style)


def archive(folder: str, texts: Mapping[str, str]) -> bytes:
    """A ZIP file with these texts in one folder."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as found:
        for name, text in sorted(texts.items()):
            found.writestr(f"{folder}/{name}".replace("\\", "_"), text)  # on Windows it would leave the folder
    return content.getvalue()
