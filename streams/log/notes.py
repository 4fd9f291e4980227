"""Sign, verify and find the checkpoints of the log's Merkle tree. Pure.

A *note* is a text with signatures below it. A *checkpoint* is a note that states the log's name, its number of leaves
and its root hash:

    sluicegate/acme/3f9c2a7d41b8e605
    103
    <root hash in base64>

    — sluicegate/acme/3f9c2a7d41b8e605 <key id and signature in base64>

The formats are those of c2sp.org/signed-note and c2sp.org/tlog-checkpoint, so other tools can check them.
"""

from __future__ import annotations

import base64
import email
import hashlib
import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Verifier, Signer
from sluicegate.streams.keys.renewals import list_keys_ever, select_keys

_ED25519: Final = b"\1"
_KEY: Final = re.compile(r"([^\s+]{1,200})\+([0-9a-f]{8})\+([A-Za-z0-9+/]{44})")
_CHECKPOINT: Final = re.compile(r"([^\s+]{1,200})\n(0|[1-9][0-9]{0,17})\n([A-Za-z0-9+/]{43}=)\n")
_HEAD: Final = r"(sluicegate/[^\s+]{1,200})[\s>]+([0-9]{1,18})[\s>]+"
_SIGNATURE: Final = r"(?P<signature>[A-Za-z0-9+/]{91}=)"
_NOTE: Final = re.compile(rf"{_HEAD}([A-Za-z0-9+/]{{43}}=)(?:(?!{_HEAD}).){{1,4000}}?\1[\s>]+{_SIGNATURE}", re.DOTALL)
"""A checkpoint and the log's own signature, however a mail program has quoted or wrapped them."""


class NoteKey(NamedTuple):
    """A public Ed25519 key and its name. For a log, the name is also the first line of its checkpoints."""

    name: str
    public: bytes

    @property
    def id(self) -> bytes:
        """The four bytes with which each of its signatures begins."""
        return hashlib.sha256(self.name.encode() + b"\n" + _ED25519 + self.public).digest()[:4]

    @property
    def tenant(self) -> str:
        """The tenant of the log, as `name_log` has put it into the name."""
        return self.name.removeprefix("sluicegate/").partition("/")[0]

    def __str__(self) -> str:
        return f"{self.name}+{self.id.hex()}+{base64.b64encode(_ED25519 + self.public).decode()}"


class TreeHead(NamedTuple):
    """What a checkpoint says: the name of a log, its number of leaves, and their root hash."""

    origin: str
    size: int
    root: bytes

    def __str__(self) -> str:
        return f"{self.origin}\n{self.size}\n{base64.b64encode(self.root).decode()}\n"


def name_log(tenant: str, trusted: Mapping[str, Ed25519Verifier]) -> str:
    """Return the name of a tenant's log. It comes from the log's first key, so it is unique and never changes."""
    return f"sluicegate/{tenant}/{hashlib.sha256(select_keys(trusted, 0)[LOG_KEY_ID].public).hexdigest()[:16]}"


def list_log_keys(tenant: str, trusted: Mapping[str, Ed25519Verifier]) -> list[NoteKey]:
    """Return every key that the log has had, today's last."""
    origin = name_log(tenant, trusted)
    return [NoteKey(origin, keys[LOG_KEY_ID].public) for keys in list_keys_ever(trusted)]


def parse_keys(text: str, source: str) -> list[NoteKey]:
    """Return the keys in a text, such as the file ``source``. Raises BadInput if it has none, or a damaged one."""
    found = [(NoteKey(match[1], base64.b64decode(match[3])[1:]), match[0]) for match in _KEY.finditer(text)]
    if not found or any(str(key) != written for key, written in found):
        raise BadInput(
            f"`{source}` holds no key of a log, or a damaged one; it must be the line that `sluicegate keys public` "
            "prints, which a mail program may have broken in two"
        )
    return [key for key, _ in found]


def sign_note(text: str, key: NoteKey, signer: Signer) -> str:
    """Return a text, which ends with a line break, as a signed note."""
    return f"{text}\n— {key.name} {base64.b64encode(key.id + signer.sign(text.encode())).decode()}\n"


def open_note(note: str, keys: Iterable[NoteKey]) -> tuple[str, NoteKey] | None:
    """Return the text of a note and the first of these keys that has signed it; None if none has."""
    text, _, signatures = note.rpartition("\n\n")
    for key in keys:
        for encoded in re.findall(rf"^— {re.escape(key.name)} ([A-Za-z0-9+/]{{91}}=)\n", signatures, re.MULTILINE):
            signature = base64.b64decode(encoded)
            is_exact = signature[:4] == key.id and base64.b64encode(signature).decode() == encoded
            if is_exact and Ed25519Verifier(key.public).verify(f"{text}\n".encode(errors="replace"), signature[4:]):
                return f"{text}\n", key
    return None


def open_checkpoint(note: str, keys: Iterable[NoteKey]) -> TreeHead | None:
    """Return what a checkpoint says; None unless one of these keys has signed it for its own log."""
    opened = open_note(note, keys)
    if opened is None:
        return None
    text, key = opened
    match = _CHECKPOINT.fullmatch(text)
    if match is None or match[1] != key.name:
        return None
    return TreeHead(match[1], int(match[2]), base64.b64decode(match[3]))


def find_checkpoints(text: str) -> list[str]:
    """Return the checkpoints in a text, such as a mail or what a witness was sent. Signatures are not checked.

    Raises BadInput if a checkpoint is damaged. Skipping it would be unsafe, because that checkpoint might be the one
    that reveals a change to the log.
    """
    if re.search(r"^content-transfer-encoding:", text, re.IGNORECASE | re.MULTILINE):
        mail = email.message_from_bytes(text.encode(errors="replace"))
        bodies = [part.get_payload(decode=True) for part in mail.walk()]
        text = "\n".join(body.decode(errors="replace") for body in bodies if isinstance(body, bytes))
    notes = [
        f"{found[1]}\n{found[2]}\n{found[3]}\n\n— {found[1]} {found['signature']}\n" for found in _NOTE.finditer(text)
    ]
    if len(notes) != len(re.findall(_HEAD, text)):
        raise BadInput("it has a damaged checkpoint")
    return notes
