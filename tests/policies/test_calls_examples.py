"""The examples in the docstrings of `policies/calls`. No shell command in them is ever run."""

from __future__ import annotations

import doctest
import importlib
import pkgutil
from typing import Final

import pytest

from sluicegate.policies import calls

MODULES: Final = [
    calls.__name__,
    *(f"{calls.__name__}.{module.name}" for module in pkgutil.iter_modules(calls.__path__)),
]


@pytest.mark.parametrize("name", MODULES)
def test_the_examples_of_a_module_are_true(name: str) -> None:
    """Each example gives the result that its docstring shows."""
    results = doctest.testmod(importlib.import_module(name), optionflags=doctest.ELLIPSIS)
    assert results.attempted > 0
    assert results.failed == 0
