"""The title of a job: one line for people, made from a template in the policy and values of the payload.

Values from the payload are shown in quotation marks, so that a reader can tell the agent's words from the policy's:

    >>> Title((TitlePart("Deploy "), TitlePart("shop", quoted=True)), stakes=("production",)).line
    'Deploy “shop” (“production”)'

A title is as secret as its payload, so it is encrypted. Its key is derived one-way from the job's key. The title is
therefore erased with the job, and somebody who has only the title's key cannot decrypt the payload.
"""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.payload import NONE, SALT_BYTES, join_framed, unwrap_unencrypted, wrap_unencrypted
from sluicegate.schemas.records import Sealed
from sluicegate.schemas.sealing import Keyring, open_with, seal_with

UNCONFIRMED_SEC_MAX: Final = 60.0
"""How long decrypted titles may be kept while the key service cannot be asked about erasures."""
_TITLE_KEY_LABEL: Final = join_framed(b"sluicegate.title.v1")


class TitlePart(msgspec.Struct, frozen=True):
    """A part of a title. It is ``quoted`` if it comes from the payload, which means that the agent wrote it."""

    text: str
    quoted: bool = False


class Title(msgspec.Struct, frozen=True):
    """What a job does, in one line. ``stakes`` are values of the payload that matter most, such as an environment."""

    pieces: tuple[TitlePart, ...]
    stakes: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """The title without any mark of what is quoted, for searching."""
        return "".join([piece.text for piece in self.pieces])

    @property
    def line(self) -> str:
        """The title as plain text, then the stakes that it does not name. Each value is in quotation marks."""
        line = "".join(f"“{piece.text}”" if piece.quoted else piece.text for piece in self.pieces)
        stakes = ", ".join(f"“{stake}”" for stake in self.stakes if TitlePart(stake, quoted=True) not in self.pieces)
        return f"{line} ({stakes})" if stakes else line


class TitleReader(Protocol):
    """Decrypts titles. Thread-safe. Both methods may wait for the key service, and raise Unavailable without it."""

    def open(self, sealed: Sequence[Sealed], grounds: Sequence[str] = ()) -> list[Title | None]:
        """Return the titles in the same order; None for one that is erased or cannot be read.

        ``grounds`` has the id of each title's approval request or permit. A reviewer gets no title without it.
        """
        ...

    def generation(self) -> str:
        """Return a token that changes when cached titles are stale, for example because keys were erased."""
        ...


def title_key(job_key: bytes) -> bytes:
    """Return the key of a job's titles, 32 bytes."""
    return hmac.digest(job_key, _TITLE_KEY_LABEL, "sha256")


def seal_title(title: Title, keys: Keyring, key_id: str) -> Sealed:
    """Return the envelope of a title; not encrypted if the job has no ``key_id``. Raises as `Keyring.leaf`."""
    content = msgspec.json.encode(title)
    salt = bytes(SALT_BYTES)  # a salt only protects hashes, and titles are not hashed
    if not key_id:
        return wrap_unencrypted(content, salt)
    return seal_with(title_key(keys.leaf(key_id)), content, salt, key_id)


def open_title(sealed: Sealed, key: bytes | None) -> Title | None:
    """Return the title in an envelope; None if it needs another key, or is no title."""
    try:
        content, _ = unwrap_unencrypted(sealed) if key is None else open_with(key, sealed)
        return from_json(content, Title)
    except (SealingError, msgspec.DecodeError, UnicodeDecodeError):
        return None


class KeyringTitleReader:
    """A `TitleReader` for callers that already have the jobs' keys, or need none."""

    def __init__(self, keys: Keyring) -> None:
        self._keys = keys

    def open(self, sealed: Sequence[Sealed], grounds: Sequence[str] = ()) -> list[Title | None]:
        """As `TitleReader.open`."""
        return [open_title(envelope, self._key(envelope)) for envelope in sealed]

    def generation(self) -> str:
        """Return a constant: a keyring does not report erasures, so do not cache titles that were encrypted."""
        return ""

    def _key(self, sealed: Sealed) -> bytes | None:
        try:
            return None if sealed.algorithm == NONE else title_key(self._keys.leaf(sealed.key_id))
        except SealingError:
            return None
