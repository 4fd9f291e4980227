"""Each operator's draft: the files that they changed, on top of the policy that is active. Kept in the run folder."""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Final

import msgspec

from sluicegate.policies.authoring.export import content_of
from sluicegate.policies.snapshot.load import FILES_MAX, SUFFIXES, Bundle
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.web.access.files import save_json
from sluicegate.web.site.language import _

CHARS_MAX: Final = 2_000_000
NAME_CHARS_MAX: Final = 120
_WRITING: Final = threading.Lock()


class Edit(msgspec.Struct, frozen=True):
    """A file's new text, or None to remove it. ``base`` is `base_of` the file when its editing began."""

    text: str | None
    base: str


class Draft(msgspec.Struct):
    """Edits by file name. ``earlier`` are those that were last published or discarded."""

    edits: dict[str, Edit] = {}
    earlier: dict[str, Edit] = {}

    def put(self, name: str, text: str | None, base: str) -> None:
        """Change a file. Raises BadInput for a name that no folder of policies has, or if the draft gets too large."""
        plain = name.isprintable() and not {"/", "\\"} & set(name) and not name.startswith(".")
        if not plain or len(name) > NAME_CHARS_MAX or PurePosixPath(name).suffix not in SUFFIXES:
            raise BadInput(_("`{name}` is not a file of a policy; name it like `rules.yaml`", name=name[:200]))
        edits = {**self.edits, name: Edit(text, self.edits[name].base if name in self.edits else base)}
        if len(edits) > FILES_MAX or sum(len(each.text or "") for each in edits.values()) > CHARS_MAX:
            raise BadInput(_("the draft is too large for the page; use `sluicegate policy publish`"))
        self.edits = edits

    def close(self) -> None:
        """Begin again from the active policy."""
        self.edits, self.earlier = {}, self.edits or self.earlier

    def revision(self, name: str) -> str:
        """Differs after each change of a file, so that a form can tell whether another tab saved it."""
        return hashlib.sha256(msgspec.json.encode(self.edits.get(name))).hexdigest()


def base_of(active: Bundle, name: str) -> str:
    """A hash of a file's content in the active policy, also if it has no such file."""
    return hashlib.sha256(content_of(active.documents.get(name))).hexdigest()


def _path(folder: Path, person: str) -> Path:
    return folder / f"{hashlib.sha256(person.encode()).hexdigest()}.json"


def draft_of(folder: Path, person: str) -> Draft:
    """A person's draft; an empty one at first. Raises Unavailable if its file is damaged."""
    path = _path(folder, person)
    try:
        return from_json(path.read_bytes(), Draft)
    except FileNotFoundError:
        return Draft()
    except (OSError, msgspec.MsgspecError):
        raise Unavailable(_("your draft cannot be read; have the file `{path}` removed", path=path)) from None


@contextmanager
def changing(folder: Path, person: str) -> Iterator[Draft]:
    """The draft; it is saved whole if the block raises nothing. Raises Unavailable."""
    with _WRITING:
        draft, path = draft_of(folder, person), _path(folder, person)
        yield draft
        try:
            save_json(path, draft)
        except OSError as error:
            raise Unavailable(_("your draft cannot be saved ({why}); try again", why=error.strerror)) from None
