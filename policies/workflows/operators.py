"""The operators of workflow expressions: comparisons, `in` and arithmetic.

Numbers are Decimals with a fixed context, so amounts add up exactly and no setting of a process changes a result:

    >>> compute("+", to_operand(0.1), to_operand(0.2))
    Decimal('0.3')

Operands of the wrong types raise `ExpressionError`. The result is never simply false, because a condition that cannot
be evaluated must not choose a branch. Messages name only the types, because the values may be confidential:

    >>> is_less("250", to_operand(100))
    Traceback (most recent call last):
    sluicegate.policies.documents.definition.ExpressionError: text and a number have no order
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from decimal import ROUND_HALF_EVEN, Context, Decimal, DecimalException, DivisionByZero, InvalidOperation, Overflow
from typing import Any, Final

from sluicegate.policies.documents.definition import ExpressionError

DIGITS_MAX: Final = 34
"""The precision of results, and the longest number in an expression, in digits."""
_CONTEXT: Final = Context(
    prec=DIGITS_MAX,
    rounding=ROUND_HALF_EVEN,
    Emin=-6143,
    Emax=6144,
    capitals=1,
    clamp=0,
    flags=[],
    traps=[InvalidOperation, DivisionByZero, Overflow],
)
_KINDS: Final[tuple[tuple[type | tuple[type, ...], str], ...]] = (
    (type(None), "null"),
    (bool, "a truth"),
    (Decimal, "a number"),
    (str, "text"),
    ((list, tuple), "a list"),
    (Mapping, "a mapping"),
)


def to_operand(value: Any) -> Any:
    """Convert a JSON value to the form that expressions use: numbers become Decimals. Raises ExpressionError."""
    if isinstance(value, bool):
        return value
    if isinstance(value, int):
        return Decimal(value)
    if isinstance(value, float):
        if not math.isfinite(value):
            raise ExpressionError("a number that is not finite")
        return Decimal(repr(value))
    if isinstance(value, Decimal) and not value.is_finite():
        raise ExpressionError("a number that is not finite")
    return value


def describe_type(value: Any) -> str:
    """Return the type of a value in words, for messages."""
    return next((description for kind, description in _KINDS if isinstance(value, kind)), "something unknown")


def is_equal(left: Any, right: Any) -> bool:
    """Whether two scalars of the same type are equal; null equals only null. Raises ExpressionError."""
    if left is None or right is None:
        return left is right
    for kind in (bool, Decimal, str):
        if isinstance(left, kind) and isinstance(right, kind):
            return bool(left == right)
    raise ExpressionError(f"{describe_type(left)} is compared with {describe_type(right)}")


def is_less(left: Any, right: Any) -> bool:
    """Whether the first value is smaller, for two numbers or two texts. Raises ExpressionError."""
    for kind in (Decimal, str):
        if isinstance(left, kind) and isinstance(right, kind):
            return bool(left < right)  # type: ignore[operator]  # both are of one ordered kind
    raise ExpressionError(f"{describe_type(left)} and {describe_type(right)} have no order")


def is_contained(value: Any, container: Any) -> bool:
    """Check whether a text contains a text, ignoring case, or a list contains a scalar. Raises ExpressionError."""
    if isinstance(container, str) and isinstance(value, str):
        return value.casefold() in container.casefold()
    if not isinstance(container, list | tuple):
        raise ExpressionError(f"{describe_type(value)} is searched in {describe_type(container)}")
    first_error: ExpressionError | None = None
    for item in container:
        try:
            if is_equal(value, to_operand(item)):
                return True
        except ExpressionError as unclear:
            first_error = first_error or unclear
    if first_error is not None:
        raise first_error
    return False


COMPARISONS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "==": is_equal,
    "!=": lambda left, right: not is_equal(left, right),
    "<": is_less,
    "<=": lambda left, right: not is_less(right, left),
    ">": lambda left, right: is_less(right, left),
    ">=": lambda left, right: not is_less(left, right),
}
_ARITHMETIC: Final[Mapping[str, Callable[[Decimal, Decimal], Decimal]]] = {
    "+": _CONTEXT.add,
    "-": _CONTEXT.subtract,
    "*": _CONTEXT.multiply,
    "/": _CONTEXT.divide,
}


def compute(operator: str, left: Any, right: Any) -> Decimal:
    """Apply one arithmetic operator.

    Raises ExpressionError for other types, division by zero and results out of range.
    """
    if not isinstance(left, Decimal) or not isinstance(right, Decimal):
        wrong = right if isinstance(left, Decimal) else left
        raise ExpressionError(f"{describe_type(wrong)} stands where `{operator}` needs a number")
    try:
        return _ARITHMETIC[operator](left, right)
    except DivisionByZero:
        raise ExpressionError("division by zero") from None
    except DecimalException:
        raise ExpressionError(f"the result of `{operator}` is out of range") from None
