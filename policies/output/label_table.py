"""Read `policies/detectors/labels.yaml`, the table of the labels that announce personal data and secrets.

    >>> "geburtsdatum" in load_label_table().get_kind("birth_date_by_word").list_labels()
    True

`labels` searches with this table. The modules that need to know a label or a month take it from here too.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from importlib import resources

import msgspec

from sluicegate.files.reading import read_source


class Shape(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a value looks like, and how close to its label it must be."""

    pattern: str
    words: int = 0
    """How many words may stand between the label and the value, besides the links. A line break counts as a word."""
    stated: bool = False
    """Whether a link such as "is", or a sign such as `:` or `=`, must come before the value."""
    unless: str | None = None
    """A pattern that the value must not contain."""
    validator: str | None = None
    """The name of a check in `validators` that the value must pass."""


class Kind(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, rename={"klass": "class"}):
    """One row of the table: a kind of value. Its ``id`` is the detector that its findings name."""

    id: str
    klass: str
    labels: dict[str, str]
    """The labels by language, with commas between them."""
    shapes: tuple[Shape, ...]
    except_after: str = ""
    """Words that give a label after them another meaning, as in "IP address"."""
    ends_longer_name: bool = False
    """Whether a label counts only as the last word of a longer name, as in `buildToken`."""
    parts: str = ""
    """The fields that hold the value if the label names an object, as in `address: {street, zip}`."""
    in_columns: bool = True
    """Whether the labels also count as the names of columns in a table of plain text."""

    def list_labels(self) -> list[str]:
        """Return the labels of all languages."""
        return split_lists(self.labels.values())


class LabelTable(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The whole file. ``links`` and ``months`` have a list with commas for each language."""

    kinds: tuple[Kind, ...]
    links: dict[str, str]
    months: dict[str, str]

    def get_kind(self, kind_id: str) -> Kind:
        """Return the row with this id."""
        return next(kind for kind in self.kinds if kind.id == kind_id)

    def list_months(self) -> list[tuple[str, int]]:
        """Return each name and abbreviation of a month with its number. `jui` appears with both 6 and 7."""
        return sorted(
            {
                (spelling, number)
                for names in self.months.values()
                for number, name in enumerate(split_lists([names]), 1)
                for spelling in (name, name[:3], name[:4])
            }
        )


def split_lists(lists: Iterable[str]) -> list[str]:
    """Return the items of lists that are written with commas."""
    return [item.strip() for text in lists for item in text.split(",") if item.strip()]


@cache
def load_label_table() -> LabelTable:
    """Return the table, read once from the package."""
    content = (resources.files("sluicegate.policies") / "detectors" / "labels.yaml").read_bytes()
    root = read_source("labels.yaml", content).root
    return msgspec.convert(root.to_plain() if root is not None else None, LabelTable)
