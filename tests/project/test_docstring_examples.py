"""The examples in the product's docstrings that start with `>>>` are run as doctests."""

from __future__ import annotations

import doctest
import re
from importlib import import_module
from typing import Final

import pytest

from tests.support.project_sources import ROOT, module_of, package_folders, python_files

MODULES: Final = [
    module_of(path).removesuffix(".__init__")
    for path in python_files()
    if path.relative_to(ROOT).parts[0] in package_folders() and re.search(r"(?m)^ *>>> ", path.read_text())
]


@pytest.mark.parametrize("name", MODULES)
def test_the_examples_of_a_module_are_true(name: str) -> None:
    """Each example gives the result that its docstring shows."""
    results = doctest.testmod(import_module(name), optionflags=doctest.ELLIPSIS, verbose=False)
    assert (results.attempted > 0, results.failed) == (True, 0)
