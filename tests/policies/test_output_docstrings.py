"""The examples in the docstrings of `policies/output/`."""

from __future__ import annotations

import doctest
import importlib
import pkgutil
from typing import Final

import pytest

from sluicegate.policies import output

MODULE_NAMES: Final = [module.name for module in pkgutil.iter_modules(output.__path__)]


@pytest.mark.parametrize("name", MODULE_NAMES)
def test_the_examples_of_a_module_are_true(name: str) -> None:
    """Each example gives the result that its docstring shows."""
    module = importlib.import_module(f"{output.__name__}.{name}")
    results = doctest.testmod(module, optionflags=doctest.ELLIPSIS, verbose=False)
    assert results.failed == 0
