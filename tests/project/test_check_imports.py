"""`scripts/check_imports.py`, which `make check` runs, can fail."""

from __future__ import annotations

import pytest

from scripts.check_imports import find_unresolved, list_own_imports

pytestmark = pytest.mark.slow


def test_pyright_reports_a_missing_module_and_a_missing_name() -> None:
    """The name in a linked folder resolves, and imports of other packages are left to mypy."""
    source = "import others, sluicegate.nothing\nfrom sluicegate.schemas.versions import LOGIC_VERSION, NOTHING"
    assert [problem.partition(":")[0] for problem in find_unresolved(list_own_imports(source))] == [
        "from sluicegate.schemas.versions import NOTHING",
        "import sluicegate.nothing",
    ]
