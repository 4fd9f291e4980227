"""Remember the parsed content of a policy folder with many agents, so that `agents add` need not parse it again.

Parsing the YAML of 10,000 agents takes seconds. The file `policy-folder.cache` in the run folder has the documents of
the folder that was last found valid, and a hash of its texts. After any edit the hash differs, and the folder is parsed
as usual. Commands that publish a whole folder never take its content from the cache.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_published
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.snapshot_parts import Parts
from sluicegate.streams.contract.log_format import get_format_stamp
from sluicegate.streams.keys.folder import read_private, write_private

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

CACHE_FILE: Final = "policy-folder.cache"


def parse_folder(settings: Settings, texts: Mapping[str, str]) -> Bundle:
    """As `parse_bundle`, but from the cache if it has these texts. The bundle then has no warnings."""
    with suppress(SluicegateError, msgspec.DecodeError):
        content = read_private(settings.run_dir / CACHE_FILE, "the folder is parsed again")
        texts_hash, published, parts = msgspec.msgpack.decode(content, type=tuple[bytes, str, Parts])
        if texts_hash == _hash_texts(texts):
            return parse_published(published, parts)
    bundle = parse_bundle(texts)
    remember_folder(settings, texts, bundle)
    return bundle


def remember_folder(settings: Settings, texts: Mapping[str, str], bundle: Bundle) -> None:
    """Cache the ``bundle`` of these texts, if it has many agents and the run folder exists and can be written."""
    if bundle.parts and settings.run_dir.is_dir():
        content = msgspec.msgpack.encode((_hash_texts(texts), bundle.published, bundle.parts))
        with suppress(OSError):
            write_private(settings.run_dir / CACHE_FILE, content)


def _hash_texts(texts: Mapping[str, str]) -> bytes:
    # Another version may have other checks.
    return hashlib.sha256(msgspec.msgpack.encode((get_format_stamp(), sorted(texts.items())))).digest()
