"""Workflow expressions: their values, their syntax errors, and the values that a condition's branches miss."""

from __future__ import annotations

import decimal
import operator
from decimal import Decimal
from typing import Any, Final

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sluicegate.policies.documents.definition import ExpressionError
from sluicegate.policies.workflows.branch_coverage import find_coverage_gaps
from sluicegate.policies.workflows.when import CHARS_MAX, DEPTH_MAX, WhenError, format_path, parse

NAMES: Final[dict[str, Any]] = {
    "result": {
        "amount": 50,
        "fee": 0.1,
        "share": 1e-7,
        "vip": True,
        "note": "a refund",
        "nothing": None,
        "tags": ["new", "eu"],
        "items": [{"price": 12.5}, {"price": 7}],
        "mixed": ["eu", 3],
        "first name": "Ann",
        "andrew": 1,
        "endless": float("inf"),
    },
    "steps": {"human-review": {"result": {"x": "yes"}}, "2nd": {"result": 4}},
    "trigger": {"customer": {"id": "c-1"}},
}
EXPECTED_VALUES: Final[list[tuple[str, Any]]] = [
    ("result.amount < 100 AND result.vip", True),
    ("result.amount < 100 and not result.vip", False),
    ("NOT result.amount > 100 Or false", True),
    ("true or false and false", True),
    ("(true or false) and false", False),
    ("not 1 == 2", True),
    ("result.fee + 0.2 == 0.3", True),
    ("result.share == 0.0000001", True),
    ("2 + 3 * 4 - 6 / 4", Decimal("12.5")),
    ("10 - 4 - 3", Decimal(3)),
    ("-result.amount + 1", Decimal(-49)),
    ("result.amount -3", Decimal(47)),
    ("result.amount != 50 or 50 <= result.amount", True),
    ("result.note == 'a refund'", True),
    ('result.note == "it\'s"', False),
    ("'a' < 'b'", True),
    ("'fund' in result.note", True),
    ("'FUND' in result.note", True),
    ("'us' not in result.tags", True),
    ("result.amount in [1, 25 * 2]", True),
    ("3 in result.mixed", True),
    ("result.items[1].price", Decimal(7)),
    ("result.items.# == 2", True),
    ("result['first name']", "Ann"),
    ("result.andrew", Decimal(1)),
    ("steps.human-review.result.x", "yes"),
    ("steps.2nd.result", Decimal(4)),
    ("trigger.customer.id == 'c-1'", True),
    ("trigger.customer", {"id": "c-1"}),
    ("has(result.nothing)", True),
    ("result.nothing == null", True),
    ("result.amount == null", False),
    ("has(result.missing)", False),
    ("has(result.missing) AND result.missing > 3", False),
    ("result.missing > 3 AND has(result.missing)", False),
    ("result.missing > 3 OR result.vip", True),
    ("1 / 0 == 1 OR true", True),
]
UNCLEAR: Final = [
    "result.missing > 3",
    "NOT result.missing",
    "result.missing > 3 OR false",
    "true AND result.missing",
    "result.amount AND true",
    "result.note < 3",
    "result.note == 3",
    "result.vip == 1",
    "result.vip + 1",
    "result.vip < true",
    "result.nothing < 3",
    "result.tags == ['new', 'eu']",
    "result.endless > 3",
    "3 in result.note",
    "'3' in result.mixed",
    "result.amount in result.amount",
    "result.amount / (result.amount - 50)",
    "result.items[2].price > 1",
    "result.amount.cents > 1",
    "steps.human-review.result.y",
]
REFUSED: Final[list[tuple[str, int, str]]] = [
    ("", 1, "the expression is empty"),
    ("result.amount <", 16, "the expression ends too early"),
    ("(result.amount < 3", 19, "the expression ends too early"),
    ("result.amount = 3", 15, "`=` is not an operator"),
    ("result.a && result.b", 10, "`&` is not an operator"),
    ("result.a || result.b", 10, "`|` is not an operator"),
    ("!result.a", 1, "`!` is not an operator"),
    ("amount < 3", 1, "unknown name `amount`"),
    ("3 < reslt.amount", 5, "unknown name `reslt`"),
    ("len(result.a) > 1", 4, "only `has` can be called"),
    ("has(3)", 5, "`3` is not allowed here"),
    ("1 < result.a < 3", 14, "comparisons cannot be chained"),
    ("result.a + 1 > 0 == true", 18, "comparisons cannot be chained"),
    ("== 3", 1, "a comparison needs a value on each side"),
    ("result.a => 1", 10, "this operator is written the other way round"),
    ("result.a <> 1", 11, "`<>` is not an operator"),
    ("has('a')", 5, "text is not allowed here"),
    ("result.a == 'b", 13, "the text that starts here has no closing quote"),
    ("result.a > 1e5", 12, "this is not a number"),
    ("result.a result.b", 10, "`result.b` is not allowed here"),
    ("result..a", 7, "`..a` is not allowed here"),
    ("1" * 35, 1, "the number has more than 34 digits"),
    ("result" + ".a" * 16, 1, "the path has more than 16 steps"),
    ("not " * DEPTH_MAX + "true", 1, f"the expression is nested deeper than {DEPTH_MAX}"),
    ("x" * (CHARS_MAX + 1), CHARS_MAX + 1, f"the expression has more than {CHARS_MAX} characters"),
]


@pytest.mark.parametrize(("text", "value"), EXPECTED_VALUES)
def test_an_expression_means_what_it_says(text: str, value: Any) -> None:
    """Each form of the language has the expected value and type. A boolean is not a number."""
    actual = parse(text).value(NAMES)
    assert actual == value
    assert type(actual) is type(value)


@pytest.mark.parametrize("text", UNCLEAR)
def test_what_is_missing_or_of_the_wrong_kind_is_never_false(text: str) -> None:
    """Such an expression raises, so that a condition asks a person instead of choosing a branch."""
    with pytest.raises(ExpressionError):
        parse(text).value(NAMES)


@pytest.mark.parametrize(("text", "column", "message"), REFUSED)
def test_a_broken_expression_is_refused_where_it_breaks(text: str, column: int, message: str) -> None:
    """What is wrong, in which column, and what to do."""
    with pytest.raises(WhenError) as refused:
        parse(text)
    assert (refused.value.column, refused.value.message) == (column, message)
    assert refused.value.fix


def test_long_and_deep_expressions_do_not_crash_the_parser() -> None:
    """The longest expression of each shape is parsed or refused with a `WhenError`."""
    half = CHARS_MAX // 2 - 1
    assert parse("(" * (DEPTH_MAX - 1) + "1" + ")" * (DEPTH_MAX - 1)).value({}) == 1
    assert parse("+".join("1" * (CHARS_MAX // 2))).value({}) == CHARS_MAX // 2
    for text in (
        "-" * (CHARS_MAX - 1) + "1",
        "[" * half + "]" * half,
        "[" * CHARS_MAX,
        "(" * CHARS_MAX,
        f"{'(' * half}1{')' * half}",
    ):
        with pytest.raises(WhenError):
            parse(text)


def test_no_setting_of_the_process_changes_a_result() -> None:
    """Arithmetic has a context of its own: 34 digits, whatever the thread's is."""
    with decimal.localcontext(decimal.Context(prec=2, traps=[])):
        assert str(parse("1 / 3").value({})) == "0." + "3" * 34
        with pytest.raises(ExpressionError):
            parse("1 / 0").value({})


def test_an_evaluation_error_does_not_quote_values() -> None:
    """The payload may be confidential, so the error names only the types."""
    with pytest.raises(ExpressionError) as doubt:
        parse("result.note < 3").value(NAMES)
    assert str(doubt.value) == "`result.note < 3`: text and a number have no order"


def test_the_paths_of_an_expression_are_known() -> None:
    """Each path is listed once, in order, including those in `has`. Each can be formatted and parsed again."""
    text = "has(result.a[0].b) AND steps.human-review.result['x y'] > result.a[0].b"
    paths = parse(text).paths
    assert paths == (("result", "a", 0, "b"), ("steps", "human-review", "result", "x y"))
    assert [parse(format_path(path)).paths[0] for path in paths] == list(paths)


SMALL: Final = {"result": {"a": 1, "b": 2, "t": True, "f": False, "s": "x", "n": None}}
ATOMS: Final = [
    "result.a",
    "result.b",
    "result.t",
    "result.f",
    "result.s",
    "result.n",
    "result.m",
    "0",
    "2",
    "'x'",
    "true",
]
OPERATORS: Final[dict[str, Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
}
UNDEFINED: Final = object()
TREES: Final = st.recursive(
    st.sampled_from(ATOMS),
    lambda inner: st.tuples(st.sampled_from([*OPERATORS, "and", "or", "not"]), inner, inner),
    max_leaves=12,
)


def written(tree: Any) -> str:
    """The tree as an expression, every part in brackets."""
    if isinstance(tree, str):
        return tree
    sign, left, right = tree
    return f"(not {written(left)})" if sign == "not" else f"({written(left)} {sign} {written(right)})"


def naive(tree: Any) -> Any:
    """Evaluate by truth tables, without short-circuiting. Return UNDEFINED where there is no value."""
    if isinstance(tree, str):
        return eval(tree, {"true": True}) if "result" not in tree else SMALL["result"].get(tree[-1], UNDEFINED)  # noqa: S307
    sign, left, right = tree[0], naive(tree[1]), naive(tree[2])
    if sign == "not":
        return UNDEFINED if not isinstance(left, bool) else not left
    if sign in ("and", "or"):
        sides = [side if isinstance(side, bool) else UNDEFINED for side in (left, right)]
        decisive = sign == "or"
        return decisive if decisive in sides else UNDEFINED if UNDEFINED in sides else not decisive
    if left is UNDEFINED or right is UNDEFINED:
        return UNDEFINED
    if sign in ("==", "!=") and (left is None or right is None):
        return (left is right) is (sign == "==")
    kinds = {type(left), type(right)}
    allowed: list[type] = [int] if sign in "+-*" else [int, str, bool] if sign in ("==", "!=") else [int, str]
    return OPERATORS[sign](left, right) if len(kinds) == 1 and kinds <= set(allowed) else UNDEFINED


@given(TREES)
def test_every_expression_agrees_with_a_naive_evaluator(tree: Any) -> None:
    """Both give the same value, or both give none."""
    wanted = naive(tree)
    try:
        actual = parse(written(tree)).value(SMALL)
    except ExpressionError:
        actual = UNDEFINED
    assert actual is wanted if wanted is UNDEFINED else actual == wanted


@given(st.text(alphabet="resultand or[]().'\"<=>!+-*/0123#_\n", max_size=60))
def test_any_text_is_an_expression_or_refused(text: str) -> None:
    """Parsing raises only `WhenError`, with a column within the text or just after it."""
    column = 1
    try:
        parse(text)
    except WhenError as refused:
        column = refused.column
    assert 1 <= column <= len(text) + 1


GAPS: Final[list[tuple[list[str | None], list[tuple[tuple[str, ...], str]]]]] = [
    (["result.a < 3 AND result.b < 3", "result.a >= 3 OR result.b >= 3"], []),
    (["result.a < 3", "result.a > 3"], [((), "`result.a` is 3")]),
    (["result.a <= 3", "result.a >= 3"], [(("0", "1"), "`result.a` is 3")]),
    (["result.a < 3", "result.a > 2", "result.a > 9"], [(("0", "1"), "`result.a` is 2.5")]),
    (["result.a < 3 and result.a > 5", None], [(("0",), "")]),
    (["result.a < 3", None], []),
    (["result.a < 3", "result.a < 2", None], [(("0", "1"), "`result.a` is 1")]),
    (["result.a == 'x'", "result.a in ['y', 'z']"], [((), "`result.a` is `something else`")]),
    (["result.a < 'm'", "not result.a < 'm'"], []),
    (["result.a", "result.a == false"], []),
    (["has(result.a) and result.a > 3", "not has(result.a)"], [((), "`result.a` is 2")]),
    (["result.a.# > 3", "result.a.# <= 3"], []),
    (["result.a.# > 3", "result.a.# < 3"], [((), "`result.a.#` is 3")]),
    (["result.a * 2 > 3", "result.a < 1"], []),
    (["result.a > result.b", "result.a < 1"], []),
    (["result.a > 3", "steps.s.result.a < 1"], []),
    (["result.a > 3", "result.a < 'x'"], []),
]


@pytest.mark.parametrize(("branches", "gaps"), GAPS)
def test_uncovered_and_twice_covered_values_are_found(branches: list[str | None], gaps: list[Any]) -> None:
    """If the branches compare paths with constants, each gap has an example. Undecidable cases report nothing."""
    coverage_gaps = find_coverage_gaps(
        {str(index): None if text is None else parse(text) for index, text in enumerate(branches)}
    )
    assert [(gap.branches, gap.example) for gap in coverage_gaps] == gaps


LIMITS: Final = st.tuples(
    st.sampled_from(["result.a", "result.b"]), st.sampled_from(["<", "<=", ">", ">=", "=="]), st.integers(0, 3)
)


@given(st.lists(st.lists(LIMITS, min_size=1, max_size=2), min_size=1, max_size=3))
def test_no_gap_is_overlooked(branches: list[list[tuple[str, str, int]]]) -> None:
    """Trying every multiple of 0.5 finds the same gaps as `find_coverage_gaps`."""
    ways = {str(index): parse(" and ".join(f"{a} {b} {c}" for a, b, c in item)) for index, item in enumerate(branches)}
    grid = [{"result": {"a": Decimal(a) / 2, "b": Decimal(b) / 2}} for a in range(-2, 9) for b in range(-2, 9)]
    holding = [tuple(name for name, way in ways.items() if way.value(names) is True) for names in grid]
    wanted = {min(len(item), 2) for item in holding if len(item) != 1}
    idle = {(name,) for name in ways} - {(name,) for item in holding for name in item}
    gaps = find_coverage_gaps(ways)
    assert {min(len(gap.branches), 2) for gap in gaps if len(gap.branches) != 1} == wanted
    assert {gap.branches for gap in gaps if len(gap.branches) == 1} == idle
