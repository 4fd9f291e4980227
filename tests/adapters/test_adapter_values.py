"""Python values that pass the gate are encoded as JSON and restored unchanged."""

from __future__ import annotations

import io
import json
import re
import sqlite3
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from threading import Thread
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import httpx2
import numpy as np
import pandas as pd
import pytest
import requests
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel, SecretStr

from sluicegate.adapters.threads import make_inherited_variable
from sluicegate.adapters.values import decode, encode_arguments, restore, to_json, to_text
from sluicegate.schemas.errors import BadPayload
from sluicegate.schemas.strict_json import to_json_bytes


class Colour(Enum):
    """An enum."""

    RED = "red"


class Point(NamedTuple):
    """A tuple with names."""

    x: int


@dataclass
class Line:
    """A data class."""

    price: Decimal
    internal_notes: str = ""


class Order(BaseModel):
    """A model."""

    due: date
    lines: list[Line]


ORDER = Order(due=date(2026, 3, 1), lines=[Line(Decimal("19.90"))])
REPEATED_LOCAL_TIME = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
OTHERS = [Colour.RED, Point(1), ORDER, Path("a/b"), time(1), deque([1]), {2, 1}, 1j, 10**700, {1: 2, (3,): 4}]
LEAVES = st.one_of(
    st.none(), st.integers(), st.floats(), st.text(), st.binary(), st.uuids(), st.dates(), st.sampled_from(OTHERS),
    st.decimals(), st.just(REPEATED_LOCAL_TIME), st.timedeltas(timedelta(0), timedelta(999)),
)  # fmt: skip
VALUES = st.recursive(LEAVES, lambda parts: st.lists(parts) | st.tuples(parts) | st.dictionaries(st.text(), parts))


@given(VALUES)
def test_a_value_survives_a_json_round_trip(value: Any) -> None:
    """It keeps its types, its key order, and the trailing zeros of a Decimal."""
    assert repr(decode(*json.loads(json.dumps(encode_arguments(value))))) == repr(value)


def test_rules_see_a_decimal_as_a_number() -> None:
    """Unless that would round it."""
    assert encode_arguments([Decimal("19.90"), Decimal("0.1" + "1" * 30)])[0] == [19.9, "0.1" + "1" * 30]


def test_an_edit_gets_the_type_of_what_it_replaces_and_leaves_the_rest() -> None:
    """Also inside a model. What no person has touched is the caller's own object."""
    arguments = {"id": UUID(int=7), "order": ORDER, "amount": Decimal("9.00"), "at": datetime.now(UTC)}
    sent = encode_arguments(arguments)[0]
    edited = sent | {"amount": 5, "order": sent["order"] | {"due": "2026-04-01"}}
    actual = restore(edited, sent, arguments, is_output=False)
    assert (repr(actual["amount"]), actual["order"]) == (
        "Decimal('5')",
        ORDER.model_copy(update={"due": date(2026, 4, 1)}),
    )
    assert (actual["id"] is arguments["id"], actual["at"] is arguments["at"]) == (True, True)


@pytest.mark.parametrize("value", [SecretStr("1234"), [SecretStr("1234")]])
def test_a_value_that_cannot_be_decoded_is_refused(value: Any) -> None:
    """A tool must not get the masking asterisks in place of a secret."""
    with pytest.raises(BadPayload, match="make the call again"):
        decode(*encode_arguments(value))


def test_decoding_instantiates_only_data_classes() -> None:
    """A record in the log cannot make the decoder call a class with behaviour."""
    with pytest.raises(BadPayload):
        decode({"fget": None}, {"type": "class", "name": "builtins:property", "of": None})


def test_an_argument_that_nobody_can_review_is_named_with_its_type() -> None:
    """The sentence is correct for any name of a type."""
    with pytest.raises(BadPayload, match=r"`\$\.order` has the type `object`"):
        encode_arguments({"order": object()})


def test_an_encoding_error_names_the_json_path() -> None:
    """The cases: an object that cannot be reviewed, a cycle, colliding keys, and NaN sent to a worker."""
    cycle: list[Any] = []
    cycle.append(cycle)
    for value, place in ({"a": [1, object()]}, "$.a[1]"), ({"a": cycle}, "$.a[0][0]"), ({"a": {1: 1, "1": 2}}, "$.a"):
        with pytest.raises(BadPayload) as error:
            encode_arguments(value)
        assert f"`{place}" in str(error.value)
    with pytest.raises(BadPayload, match=r"`\$\.a\[1\]`"):
        to_json_bytes({"a": [1, float("nan")]})


def test_an_output_with_non_json_values_keeps_its_structure() -> None:
    """Review can still remove a field, and the caller's other objects are kept."""
    output = {"odd": object(), "line": Line(Decimal("1.50"), "stall him"), "logo": b"\x89\x00"}
    sent = to_json(output)
    assert sent["line"] == {"price": "1.50", "internal_notes": "stall him"}
    reviewed = restore(sent | {"line": {"price": "1.50"}}, sent, output, is_output=True)
    assert reviewed == output | {"line": {"price": Decimal("1.50")}}


def test_a_worker_gets_keys_in_their_order() -> None:
    """A sort or an index of a database depends on it."""
    assert to_json_bytes({"year": -1, "name": 1}) == b'{"year":-1,"name":1}'


def test_review_sees_what_a_caller_can_read_of_any_object() -> None:
    """The cases: a database row, attributes with a cycle, and a buffer. Their `str` hides the content."""

    class Account:
        def __init__(self) -> None:
            self.token, self.owner = "the secret", self

    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        row = database.execute("SELECT 'the secret' AS token").fetchone()
    described = to_json([row, Account(), io.BytesIO(b"the secret")])
    assert [described[0]["token"], described[1]["token"], described[2]] == ["the secret"] * 3


def make_response(body: bytes) -> requests.Response:
    response = requests.Response()
    response.raw = io.BytesIO(body)
    assert response.content == body
    return response


NOTES = ["x"] * 1_000 + ["the secret"] + ["x"] * 1_000


@pytest.mark.parametrize(
    "output",
    [
        pd.DataFrame({"number": range(len(NOTES)), "note": NOTES}),
        pd.DataFrame({"note": ["x" * 200 + " the secret"]}),
        pd.DataFrame({"note": [{"inner": note} for note in NOTES]}),
        pd.DataFrame({"number": range(len(NOTES))}, index=NOTES),
        pd.Series(NOTES),
        np.array(NOTES),
        np.array([[NOTES]], dtype="S"),
    ],
    ids=lambda output: type(output).__name__,
)
def test_review_sees_each_text_of_a_table(output: Any) -> None:
    """A model still reads only the printed form. That is also all that remains of a redacted table."""
    sent = to_json({"rows": output})
    assert ("the secret" in json.dumps(sent), "the secret" in to_text({"rows": output})) == (True, False)
    redacted = json.loads(json.dumps(sent).replace("the secret", "[REDACTED]"))
    assert restore(redacted, sent, {"rows": output}, is_output=True) == {"rows": str(output)}
    assert restore(sent, sent, {"rows": output}, is_output=True)["rows"] is output


def test_the_numeric_cells_of_a_table_are_not_encoded() -> None:
    """Text cells stay under their column name, by which review finds a password."""
    described = to_json(pd.DataFrame({"number": range(100_000), "password": "hunter2"}))
    assert described["cells"] == {"password": ["hunter2"]}


@pytest.mark.parametrize("response", [httpx2.Response(200, text="the secret"), make_response(b"the secret")])
def test_review_sees_the_body_of_a_response(response: Any) -> None:
    """The libraries keep it in a private attribute."""
    assert to_json(response)["content"] == "the secret"


def test_arguments_may_be_arrays_zones_and_patterns() -> None:
    """Reviewers see each value in full, although the printed form of a long one is truncated."""
    arguments = [np.int64(7), np.arange(2_000), ZoneInfo("Europe/Berlin"), re.compile("a" * 300)]
    assert encode_arguments(arguments)[0] == [7, list(range(2_000)), "Europe/Berlin", "a" * 300]


def test_a_redacted_output_keeps_its_class() -> None:
    """Unless the class would bring a removed field back."""
    line = Line(Decimal("1.50"), "key 123")
    sent = to_json(line)
    assert restore(sent | {"internal_notes": "key"}, sent, line, is_output=True) == Line(Decimal("1.50"), "key")


def test_only_the_threads_of_a_tool_inherit_its_gate() -> None:
    """A pool thread that starts during the tool call does not keep the gate for later tasks."""
    variable, seen = make_inherited_variable("test"), []
    thread = Thread(target=lambda: seen.append(variable.get()))
    with ThreadPoolExecutor(1) as pool:
        token = variable.set("gate")
        thread.start()
        thread.join()
        seen.append(pool.submit(variable.get).result())
        variable.reset(token)
        seen.append(pool.submit(variable.get).result())
    assert seen == ["gate", "gate", None]
