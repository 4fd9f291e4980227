"""A reviewer's edit of a payload must keep the value's type, so that the job does not fail at the worker."""

from __future__ import annotations

import re
from copy import deepcopy
from typing import Any

import pytest

from sluicegate.clients.reviewer import check_edits
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.paths import check_edit

PAYLOAD = {"amount": 500, "note": "late", "urgent": False, "lines": [{"n": 1}], "gap": None}


@pytest.mark.parametrize(
    ("path", "value"),
    [("amount", 50), ("amount", 49.5), ("note", ""), ("urgent", True), ("lines[0].n", 2), ("gap", "anything")],
)
def test_an_edit_of_the_same_kind_fits(path: str, value: Any) -> None:
    """A whole number may become a fraction, and a null may become anything."""
    assert check_edit(PAYLOAD, path, value) is None


@pytest.mark.parametrize(
    ("path", "value", "says"),
    [
        ("amount", "50", "`amount` holds a number, and this is a text; write a number, like `50.25`"),
        ("amount", "50,00", "write a number"),
        ("amount", True, "this is true or false"),
        ("amount", None, "this is nothing"),
        ("urgent", 1, "write true or false"),
        ("lines", {}, "holds a list"),
        ("other", 1, "the payload has no `other`"),
    ],
)
def test_an_edit_of_another_kind_says_what_to_write(path: str, value: Any, says: str) -> None:
    """The reviewer is told at once, and the gate refuses it, too."""
    fault = check_edit(PAYLOAD, path, value)
    assert fault is not None
    assert says in fault


@pytest.mark.parametrize(
    ("edits", "says"),
    [
        ({"amount": "50"}, "write a number"),
        ({"lines.#": 2}, "`lines.#` is not a field of the payload"),
        ({"amount": 5_000}, "breaks the schema of `job.pay.out`: `amount` does not hold"),
    ],
    ids=["kind", "count", "schema"],
)
def test_an_edit_is_refused_before_it_is_sent(edits: dict[str, Any], says: str) -> None:
    """The reviewer gets an error at once, instead of a confirmation for an approval that the gate would deny."""
    wrong = {5_000: "`amount` does not hold"}
    with pytest.raises(BadInput, match=re.escape(says)):
        check_edits("job.pay.out", deepcopy(PAYLOAD), edits, lambda _, payload: wrong.get(payload["amount"]))
    check_edits("job.pay.out", deepcopy(PAYLOAD), {"amount": 50}, lambda _, payload: wrong.get(payload["amount"]))
