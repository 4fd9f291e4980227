"""What users import is in docs/reference/python-api.md, with complete docstrings. The code is read, not imported."""

from __future__ import annotations

import builtins
import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

import griffe
import pytest
import yaml

import sluicegate
from sluicegate import adapters, testing
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.testing.gate import GateSettings
from tests.support.project_sources import ROOT

ENTRIES: Final = {
    path: (yaml.safe_load(options) or {}).get("options", {})
    for path, options in re.findall(
        r"^::: (\S+)\n((?: .*\n)*)", (ROOT / "docs/reference/python-api.md").read_text(), re.MULTILINE
    )
}
ERRORS: Final = tuple(ENTRIES)[tuple(ENTRIES).index("sluicegate.schemas.errors") :]
"""The last part of the reference. These need only a docstring."""
UNITS: Final = {"_sec": "seconds", "_ms": "milliseconds"}
WITHOUT_ARGS: Final = ("Pending", "AsyncPending", "Budget", "Job", "Run", "Settings")
"""Users get the first ones from a method. The keywords of `Settings` are listed in docs/reference/settings.md."""


@cache
def load_package() -> Any:
    return griffe.load("sluicegate", search_paths=[ROOT], allow_inspection=False, try_relative_path=False)


def read_section(documented: Any, kind: str) -> Any:
    sections = documented.docstring.parse("google", warnings=False)
    return next((section.value for section in sections if section.kind.value == kind), [])


def list_members(path: str) -> Iterator[Any]:
    """The members of a class that the reference shows."""
    shown, options = load_package()[path.partition(".")[2]], ENTRIES[path]
    for name, member in (shown.all_members if options.get("inherited_members") else shown.members).items():
        is_hidden = any(re.search(pattern[1:], name) for pattern in options.get("filters", ["!^_"]))
        if name in options.get("members", [name]) and not is_hidden:
            yield member


def find_argument_gaps(function: Any, documented: Any) -> Iterator[str]:
    described = {entry.name.lstrip("*"): entry.description for entry in read_section(documented, "parameters")}
    for parameter in (parameter for parameter in function.parameters if parameter.name != "self"):
        unit = next((unit for end, unit in UNITS.items() if parameter.name.endswith(end)), "")
        if parameter.kind.value == "variadic keyword" and str(parameter.annotation) == "Any":
            yield f"`**{parameter.name}: Any` is not spelt out"
        elif re.match(r"As `|`\w+` for asyncio, with the same arguments", documented.docstring.value):
            continue
        elif parameter.name not in described:
            yield f"Args lacks `{parameter.name}`"
        elif unit not in described[parameter.name]:
            yield f"`{parameter.name}` has no unit"


def find_function_gaps(function: Any) -> Iterator[str]:
    if function.docstring is None:
        yield "no docstring"
        return
    yield from find_argument_gaps(function, function)
    if not function.docstring.value.startswith("As `"):
        if str(function.returns) != "None" and not read_section(function, "returns"):
            yield "no Returns"
        named = {str(entry.annotation) for entry in read_section(function, "raises")}
        raised = set(re.findall(r"\braise ([A-Z]\w+)", function.source))
        yield from (f"Raises lacks `{name}`" for name in sorted(raised - named))


def find_class_gaps(path: str, shown: Any) -> Iterator[str]:
    members = list(list_members(path))
    is_record = "dataclass" in shown.labels or bool({"msgspec.Struct", "TypedDict"} & set(map(str, shown.bases)))
    for member in members:
        if member.is_function:
            yield from (f"{member.name}: {gap}" for gap in find_function_gaps(member))
        elif member.docstring is None and ("property" in member.labels or not is_record):
            yield f"{member.name}: no docstring"  # the reference would leave it out
    if "__init__" in shown.members and shown.name not in WITHOUT_ARGS and "dataclass" not in shown.labels:
        yield from find_argument_gaps(shown["__init__"], shown)
    if "dataclass" in shown.labels or "msgspec.Struct" in map(str, shown.bases):
        described = {entry.name for entry in read_section(shown, "attributes")}
        fields = [member.name for member in members if member.is_attribute and member.docstring is None]
        yield from (f"Attributes lacks `{name}`" for name in fields if name not in described)


@pytest.mark.slow
@pytest.mark.parametrize("path", [path for path in ENTRIES if path not in ERRORS])
def test_a_public_name_is_documented(path: str) -> None:
    """Arguments with their units, the return value, the errors that it raises itself, and an example."""
    shown = load_package()[path.partition(".")[2]]
    assert list(find_class_gaps(path, shown) if shown.is_class else find_function_gaps(shown)) == []
    is_keyword_table = shown.is_class and "TypedDict" in map(str, shown.bases)
    assert is_keyword_table or "\nExample:\n    ```python\n" in shown.docstring.value  # `make docs` checks its types


def test_each_error_that_a_docstring_names_is_in_the_reference() -> None:
    """Users must be able to look up where to import it from."""
    shown = [load_package()[path.partition(".")[2]] for path in ENTRIES]
    members = [member for path in ENTRIES if path not in ERRORS for member in list_members(path)]
    documented = [item for item in (*shown, *members) if item.docstring is not None]
    named = {str(entry.annotation) for item in documented for entry in read_section(item, "raises")}
    known = {*dir(builtins), *load_package()["schemas.errors"].members, *(item.name for item in shown)}
    assert named - known == set()


def test_the_reference_has_everything_that_the_packages_export() -> None:
    """A name that is added to an `__all__` is added to docs/reference/python-api.md."""
    exported = [getattr(package, name) for package in (sluicegate, adapters, testing) for name in package.__all__]
    assert {f"{value.__module__}.{value.__name__}" for value in exported} - ENTRIES.keys() == set()


def test_the_test_kit_names_each_setting_that_it_takes() -> None:
    """`GateSettings` spells out the fields of `StepSettings`, except for the one that only `sluicegate dev` sets."""
    assert GateSettings.__optional_keys__ == set(StepSettings.__struct_fields__) - {"developer"}


def test_each_document_is_in_the_navigation_and_in_the_index() -> None:
    """A new document is added to `nav` in mkdocs.yml, and to docs/README.md."""
    navigation = (ROOT / "mkdocs.yml").read_text().partition("\nnav:\n")[2].partition("\n\n")[0]
    documents = [path.relative_to(ROOT).as_posix() for path in (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"))]
    assert sorted(re.findall(r"\S+\.md", navigation)) == sorted(documents)
    index = (ROOT / "docs/README.md").read_text()
    pages = [path.removeprefix("docs/") for path in documents if path.startswith("docs/") and path != "docs/README.md"]
    assert [page for page in pages if f"]({page})" not in index] == []
