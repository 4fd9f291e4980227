"""Build and parse the form fields with which a reviewer edits a payload. Pure.

Each field starts with the agent's value, so every form sends all of them back. For the payload
`{"body": "Dear Ann", "amount": 80}`, `parse_edits` gives:

    edit.body=Dear Ann    {}, because nothing has changed
    edit.body=42          {"body": "42"}, because a text stays a text
    edit.amount=42        {"amount": 42}
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from markupsafe import Markup, escape

from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.paths import MISSING, compile_path, read_path, write_path
from sluicegate.schemas.text_fields import Steps
from sluicegate.text.safe_text import escape_json, strip_to_editable
from sluicegate.web.review.letters import Letter
from sluicegate.web.site.language import _

EDIT_FIELD_PREFIX: Final = "edit."
EDITED_CHARS_MAX: Final = 50_000
"""How much text the fields of one form hold. With more, the form could exceed `BODY_BYTES_MAX`, even for a denial."""


class EditField(msgspec.Struct, frozen=True):
    """One field of the form. It edits the value at ``steps``, which is at or within the editable ``path``."""

    path: str
    steps: Steps
    value: Any
    is_in_letter: bool

    @property
    def text(self) -> str:
        """What the field holds until the reviewer changes it."""
        if isinstance(self.value, str):
            return strip_to_editable(self.value)
        return escape_json(json.dumps(self.value, ensure_ascii=False))

    @property
    def loses_characters(self) -> bool:
        """Whether the value has invisible characters that an edit would remove."""
        return isinstance(self.value, str) and self.text != self.value.replace("\r\n", "\n")

    def parse(self, typed: str) -> Any:
        """Return the value that a typed text stands for. A text keeps the line ends that the agent has used."""
        if isinstance(self.value, str):
            return typed.replace("\n", "\r\n") if "\r\n" in self.value else typed
        try:
            return json.loads(typed)
        except (ValueError, RecursionError):
            return typed


class Editor(msgspec.Struct, frozen=True):
    """The fields of a form, and what was typed into the changed ones. That is None if a restart has lost it."""

    fields: Mapping[str, EditField]
    typed: Mapping[str, str | None]

    @property
    def is_too_long(self) -> bool:
        """Whether the fields hold more text than a form may."""
        return sum(len(field.text) for field in self.fields.values()) > EDITED_CHARS_MAX

    @property
    def edited(self) -> dict[str, Any]:
        """The new value of each changed field, by name."""
        known = ((name, text) for name, text in self.typed.items() if name in self.fields)
        return {name: self.fields[name].parse(text) for name, text in known if text is not None}

    def get_markup(self, name: str) -> Markup:
        """Return what a field holds now as HTML. A template would turn each tab into an escape."""
        typed = self.typed.get(name)
        return escape(self.fields[name].text if typed is None else typed)


def build_edit_fields(request: Request, letter: Letter | None) -> dict[str, EditField]:
    """Return the fields by name: one for each editable text of the letter, and one for each other editable path."""
    try:
        payload = json.loads(request.payload) if request.editable else None
    except (ValueError, RecursionError):  # the payload cannot be decrypted
        return {}
    fields: dict[str, EditField] = {}
    for path in request.editable:
        steps = compile_path(path)
        texts = [text for text in (letter.texts if letter else ()) if text.field.steps[: len(steps)] == steps]
        fields |= {text.name: EditField(path, text.field.steps, text.field.value, True) for text in texts}
        value = read_path(payload, steps)
        if value is not MISSING and all(text.field.steps != steps for text in texts):
            fields[path] = EditField(path, steps, value, False)
    return fields


def collect_changes(form: Mapping[str, Sequence[str]], fields: Mapping[str, EditField]) -> dict[str, str]:
    """Return what was typed into each field that has changed, by name. Raises BadInput for an unknown field."""
    changes = {}
    for key, values in form.items():
        name = key.removeprefix(EDIT_FIELD_PREFIX)
        if name == key:
            continue
        if name not in fields:
            raise BadInput(_("`{path}` cannot be edited in this request; reload the page", path=name))
        if (typed := strip_to_editable(values[-1])) != fields[name].text:
            changes[name] = typed
    return changes


def parse_edits(form: Mapping[str, Sequence[str]], request: Request, fields: Mapping[str, EditField]) -> dict[str, Any]:
    """Return the new value of each editable path that a form changes. Raises BadInput."""
    changes = collect_changes(form, fields)
    if not changes:
        return {}
    payload = json.loads(request.payload)
    for name, typed in changes.items():
        field = fields[name]
        if field.path != name and field.path in changes:
            raise BadInput(_("you have changed both `{path}` and a text in it; undo one of the two", path=field.path))
        write_path(payload, field.steps, field.parse(typed))
    return {fields[name].path: read_path(payload, compile_path(fields[name].path)) for name in changes}
