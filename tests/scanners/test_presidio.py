"""What the scanner of names says if something is not installed. `test_real_scanners.py` runs the real Presidio."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from sluicegate.scanners import PresidioScanner
from sluicegate.schemas.errors import BadInput


def test_a_missing_presidio_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error comes when the scanner is created, and not with the first letter."""
    monkeypatch.setitem(sys.modules, "presidio_analyzer", None)
    with pytest.raises(BadInput, match=r"pip install '.\[presidio\]'"):
        PresidioScanner()


@pytest.mark.parametrize("model", ["xx_absent_model", "no/such.folder"])
def test_a_missing_model_is_not_downloaded(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, model: str) -> None:
    """The error says how to install it."""
    (tmp_path / "presidio_analyzer.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(BadInput, match=f"spacy download {model}"):
        PresidioScanner(model)
