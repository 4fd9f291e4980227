"""The tables of settings in `docs/operations/running.md`, made from the class `Settings`.

After a change of a setting: `python tests/support/settings_table.py` writes them again.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterable
from itertools import pairwise
from typing import Final

import annotated_types
from pydantic.fields import FieldInfo

from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.settings import Settings
from tests.support.project_sources import ROOT

PAGE: Final = ROOT / "docs/operations/running.md"
BEGIN: Final = "<!-- settings: made by tests/support/settings_table.py -->\n"
END: Final = "<!-- end of settings -->\n"
RECORDED: Final = """\
Decisions depend on the following ones. They are recorded with each published policy, so that the log alone explains a
decision. **After changing one, publish the policy again.**
"""


def page_with_tables(page: str) -> str:
    """``page`` with what is between its two marks made again. Raises ValueError for a page without them."""
    before, begin, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise ValueError(f"the page has no `{BEGIN.strip()}` and `{END.strip()}`")
    recorded = [name for name in Settings.model_fields if name in StepSettings.__struct_fields__]
    others = [name for name in Settings.model_fields if name not in recorded]
    return f"{before}{BEGIN}\n{_table(others)}\n{RECORDED}\n{_table(recorded)}\n{END}{after}"


def _table(names: Iterable[str]) -> str:
    """One row for each setting: name, default, allowed numbers, and its text, which says the unit."""
    texts = _texts()
    lines = ["| setting | default | allowed | meaning |", "|---|---|---|---|"]
    for name in names:
        field = Settings.model_fields[name]
        lines.append(f"| `{name}` | {_default(field)} | {_allowed(field)} | {texts[name]} |")
    return "\n".join(lines) + "\n"


def _texts() -> dict[str, str]:
    """The text below each field of the class."""
    (node,) = ast.parse(inspect.getsource(Settings)).body
    assert isinstance(node, ast.ClassDef)
    return {
        ast.unparse(field.target): " ".join(str(text.value.value).split())
        for field, text in pairwise(node.body)
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr) and isinstance(text.value, ast.Constant)
    }


def _default(field: FieldInfo) -> str:
    value = ",".join(field.default) if isinstance(field.default, tuple) else field.default
    return "empty" if value in (None, "") else f"`{value}`"


def _allowed(field: FieldInfo) -> str:
    least = [str(item.ge) for item in field.metadata if isinstance(item, annotated_types.Ge)]
    most = [str(item.le) for item in field.metadata if isinstance(item, annotated_types.Le)]
    return " to ".join(least + most) if most else "".join(f"from {number}" for number in least)


def main() -> None:
    """Write the tables into the document again."""
    PAGE.write_text(page_with_tables(PAGE.read_text("utf-8")), "utf-8")


if __name__ == "__main__":
    main()
