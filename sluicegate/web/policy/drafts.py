"""Store each operator's draft of the policy in the run folder.

A draft holds only the files that the operator has changed. All other files come from the active policy.

    >>> draft = Draft()
    >>> draft.put("refunds.yaml", "rules: []", base="")
    >>> draft.reset()
    >>> list(draft.edits), list(draft.earlier)
    ([], ['refunds.yaml'])

Each edit remembers the hash of the active file on which it is based. The draft's page can then warn if somebody else
has published a new version of that file.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Final

import msgspec

from sluicegate.policies.authoring.export import encode_content
from sluicegate.policies.snapshot.load import FILES_MAX, SUFFIXES, Bundle
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.access.files import save_json
from sluicegate.web.site.language import _

CHARS_MAX: Final = 2_000_000
NAME_CHARS_MAX: Final = 120
_WRITE_LOCK: Final = threading.Lock()


class Edit(msgspec.Struct, frozen=True):
    """A file's new text, or None to remove it. ``base`` is the file's `hash_active_file` when editing began."""

    text: str | None
    base: str


class Draft(msgspec.Struct):
    """The edits by file name. ``earlier`` keeps the edits that were last published or discarded, for restoring them."""

    edits: dict[str, Edit] = {}
    earlier: dict[str, Edit] = {}

    def put(self, name: str, text: str | None, base: str) -> None:
        """Change a file, or remove it if ``text`` is None. Raises BadInput for an invalid name or too large a draft."""
        is_plain_name = name.isprintable() and not {"/", "\\"} & set(name) and not name.startswith(".")
        if not is_plain_name or len(name) > NAME_CHARS_MAX or PurePosixPath(name).suffix not in SUFFIXES:
            raise BadInput(
                _("`{name}` is not a valid name for a policy file; use a name like `rules.yaml`", name=name[:200])
            )
        first_base = self.edits[name].base if name in self.edits else base
        edits = {**self.edits, name: Edit(text, first_base)}
        if len(edits) > FILES_MAX or sum(len(edit.text or "") for edit in edits.values()) > CHARS_MAX:
            raise BadInput(_("the draft is too large for the web UI; use `sluicegate policy publish`"))
        self.edits = edits

    def reset(self) -> None:
        """Clear the edits, keeping them as ``earlier``."""
        self.earlier = self.edits or self.earlier
        self.edits = {}

    def get_revision(self, name: str) -> str:
        """Return a hash of a file's edit, so that a form can tell whether another tab saved it."""
        return hashlib.sha256(msgspec.json.encode(self.edits.get(name))).hexdigest()


def hash_active_file(active: Bundle, name: str) -> str:
    """Hash a file's content in the active policy; a missing file has a hash, too."""
    return hashlib.sha256(encode_content(active.documents.get(name))).hexdigest()


def _get_draft_path(folder: Path, person: str) -> Path:
    return folder / f"{hashlib.sha256(person.encode()).hexdigest()}.json"


def load_draft(folder: Path, person: str) -> Draft:
    """Load a person's draft; it is empty at first. Raises Unavailable if its file is damaged."""
    path = _get_draft_path(folder, person)
    try:
        return from_json(path.read_bytes(), Draft)
    except FileNotFoundError:
        return Draft()
    except (OSError, msgspec.MsgspecError):
        raise Unavailable(
            _("your draft cannot be read; ask whoever runs Sluicegate to remove the file `{path}`", path=path)
        ) from None


@contextmanager
def edit_draft(folder: Path, person: str) -> Iterator[Draft]:
    """Yield the draft under a lock, and save it unless the block raises. Raises Unavailable."""
    with _WRITE_LOCK:
        draft, path = load_draft(folder, person), _get_draft_path(folder, person)
        yield draft
        try:
            save_json(path, draft)
        except OSError as error:
            raise Unavailable(_("your draft cannot be saved ({why}); try again", why=error.strerror)) from None
