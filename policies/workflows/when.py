"""Parse and evaluate the expressions in a workflow's `when`, `input`, `output` and `confidence`.

    >>> parse("result.amount < 100 AND result.prior_refunds < 3").value({"result": {"amount": 45, "prior_refunds": 0}})
    True

A missing value or a value of the wrong type is never treated as false, because a run would then take a branch on the
basis of data that it does not have. The expression raises `ExpressionError` instead:

    >>> parse("result.amount > 100").value({"result": {}})
    Traceback (most recent call last):
    sluicegate.policies.documents.definition.ExpressionError: `result.amount` is missing

AND is false if one side is false, and OR is true if one side is true, even if the other side raises. You can therefore
guard a comparison with `has`, on either side:

    >>> parse("result.amount > 100 AND has(result.amount)").value({"result": {}})
    False

Evaluation always terminates: `has` is the only function, there are no loops, and length, depth and digits are limited.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from functools import cache
from typing import Any, Final

import msgspec
from lark import Lark, Token, UnexpectedCharacters, UnexpectedInput, v_args
from lark.exceptions import VisitError
from lark.tree import Meta
from lark.visitors import Transformer_NonRecursive

from sluicegate.files.faults import suggest
from sluicegate.policies.documents.definition import ExpressionError
from sluicegate.policies.workflows.operators import (
    COMPARISONS,
    DIGITS_MAX,
    compute,
    describe_type,
    is_contained,
    to_operand,
)
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.paths import MISSING, read_path

CHARS_MAX: Final = 2_000
"""The longest expression, in characters."""
DEPTH_MAX: Final = 32
"""How deeply an expression may be nested."""
STEPS_MAX: Final = 16
"""How many keys and indices a path may have."""
ROOTS: Final = ("result", "steps", "trigger")
"""What a path may begin with."""

Path = tuple[str | int, ...]
PathLookup = Callable[[Path], Any]
"""Gives the value at a path, or `MISSING`."""

# A path may contain `-`, because steps have names like `human-review`. So a minus needs spaces around it.
GRAMMAR: Final = r"""
?start: either
?either: both (_OR both)*
?both: negation (_AND negation)*
?negation: _NOT negation -> negated
    | test
?test: sum
    | sum COMPARE sum -> compared
    | sum _IN sum -> contained
    | sum _NOT _IN sum -> not_in
?sum: product (SIGN product)* -> computed
?product: signed (FACTOR signed)* -> computed
?signed: SIGN signed -> signed
    | atom
?atom: NUMBER -> number
    | TEXT -> text
    | _TRUE -> true
    | _FALSE -> false
    | _NULL -> null
    | PATH -> path
    | _HAS "(" PATH ")" -> has
    | "[" [either ("," either)*] "]" -> listed
    | "(" either ")" -> bracketed

COMPARE: "==" | "!=" | "<=" | ">=" | "<" | ">"
SIGN: "+" | "-"
FACTOR: "*" | "/"
NUMBER: /[0-9]+(\.[0-9]+)?(?![\w.])/
TEXT: /'[^'\n]*'|"[^"\n]*"/
_OR.2: /or(?![\w.\[-])/i
_AND.2: /and(?![\w.\[-])/i
_NOT.2: /not(?![\w.\[-])/i
_IN.2: /in(?![\w.-])/i
_TRUE.2: /true(?![\w.\[-])/i
_FALSE.2: /false(?![\w.\[-])/i
_NULL.2: /null(?![\w.\[-])/i
_HAS.2: /has(?=\s*\()/i
PATH: /[A-Za-z_]\w*(-+\w+)*(\.\w+(-+\w+)*|\[[0-9]{1,6}\]|\['[^'\n]+'\]|\["[^"\n]+"\])*(\.#)?/
%ignore /\s+/
"""
_STEP: Final = re.compile(r"""\['(?P<one>[^']+)'\]|\["(?P<two>[^"]+)"\]|\[(?P<index>[0-9]+)\]|(?P<key>[^.\[\]]+)""")
"""Matches one key or index of a path: `['first name']`, `["first name"]`, `[0]` or `amount`."""
_COMMON_MISTAKES: Final[tuple[tuple[str, str, str], ...]] = (
    (r"(?<=<)>", "`<>` is not an operator", "write `!=`"),
    (r"^\s*(==|!=|<=?|>=?)", "a comparison needs a value on each side", "add the value before it"),
    (r"(==|!=|<=?|>=?)", "comparisons cannot be chained", "join two comparisons with `AND`"),
    (r"=[<>]", "this operator is written the other way round", "write `<=` or `>=`"),
    (r"=", "`=` is not an operator", "write `==`"),
    (r"&&?", "`&` is not an operator", "write `AND`"),
    (r"\|\|?", "`|` is not an operator", "write `OR`"),
    (r"!", "`!` is not an operator", "write `NOT`, or `!=`"),
    (r"'[^'\n]*'|\"[^\"\n]*\"", "text is not allowed here", "join comparisons with `AND` or `OR`; `has` takes a path"),
    (r"['\"]", "the text that starts here has no closing quote", "add the same quote at its end"),
    (r"\(", "only `has` can be called", "write `has(result.name)`, or compare values"),
    (r"[0-9]\S*[A-Za-z.]", "this is not a number", "write it like `1250.50`"),
)
"""A pattern, a message and a fix for each common mistake. The first pattern that matches at a syntax error is used."""


class WhenError(SluicegateError):
    """An invalid expression. ``column`` counts from 1 in the expression, ``fix`` says what to do."""

    def __init__(self, message: str, column: int, fix: str) -> None:
        super().__init__(f"{message} (column {column}); {fix}")
        self.message = message
        self.column = column
        self.fix = fix


class Term(msgspec.Struct, frozen=True):
    """A node of an expression's syntax tree.

    ``kind`` names the grammar rule, and ``parts`` are the operands. ``value`` holds a constant, a path or the
    operators, depending on the kind. ``span`` is the term's position in the text.
    """

    kind: str
    parts: tuple[Term, ...]
    value: Any
    depth: int
    span: tuple[int, int]


class When:
    """A compiled expression. Two with the same text are equal."""

    __slots__ = ("paths", "term", "text")

    def __init__(self, text: str, term: Term) -> None:
        self.text = text
        self.term = term
        self.paths: tuple[Path, ...] = tuple(dict.fromkeys(_collect_paths(term)))
        """The paths that it reads, in order: ``("result", "items", 0, "price")``."""

    def value(self, names: Mapping[str, Any]) -> Any:
        """Evaluate the expression with these `result`, `steps` and `trigger`.

        Lists and mappings are returned as they are. Raises ExpressionError.
        """
        return self.evaluate_with(lambda path: _look_up(names, path))

    def evaluate_with(self, lookup: PathLookup) -> Any:
        """Evaluate the expression, where ``lookup`` returns the value at each path. Raises ExpressionError."""
        return _evaluate(self.term, self.text, lookup)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, When) and other.text == self.text

    def __hash__(self) -> int:
        return hash(self.text)

    def __repr__(self) -> str:
        return f"When({self.text!r})"


def parse(text: str) -> When:
    """Parse an expression. Raises WhenError."""
    if len(text) > CHARS_MAX:
        raise WhenError(f"the expression has more than {CHARS_MAX} characters", CHARS_MAX + 1, "shorten it")
    try:
        term = _TermBuilder().transform(build_parser().parse(text))
    except UnexpectedInput as problem:
        raise _to_when_error(text, problem) from None
    except VisitError as problem:
        if isinstance(problem.orig_exc, WhenError):
            raise problem.orig_exc from None
        raise
    assert isinstance(term, Term)
    return When(text, term)


def format_path(path: Path) -> str:
    """Format a path as it is written in an expression."""
    text = ""
    for step in path:
        if isinstance(step, int):
            text += f"[{step}]"
        elif re.fullmatch(r"\w+(-+\w+)*|#", step):
            text += f".{step}"
        else:
            text += f"['{step}']"
    return text[1:]


@cache
def build_parser() -> Lark:
    """Build the parser of conditions, once in a process."""
    return Lark(GRAMMAR, parser="lalr", propagate_positions=True, maybe_placeholders=False)


def _to_when_error(text: str, problem: UnexpectedInput) -> WhenError:
    """Convert an error from lark into one for the author of the expression."""
    position: int = getattr(problem, "pos_in_stream", None) or 0
    rest = text[position:]
    if not rest.strip() or (not isinstance(problem, UnexpectedCharacters) and _is_end_of_input(problem)):
        message = "the expression ends too early" if text.strip() else "the expression is empty"
        fix = "write a comparison like `result.amount < 100`"
        return WhenError(message, len(text.rstrip()) + 1, fix + (", and close each bracket" if "(" in text else ""))
    for pattern, message, fix in _COMMON_MISTAKES:
        if re.compile(pattern).match(text, position):
            return WhenError(message, position + 1, fix)
    match = re.match(r"[\w.-]+|.", rest)
    unexpected = match.group() if match else rest[:1]
    return WhenError(f"`{unexpected[:40]}` is not allowed here", position + 1, "join comparisons with `AND` or `OR`")


def _is_end_of_input(problem: UnexpectedInput) -> bool:
    token = getattr(problem, "token", None)
    return isinstance(token, Token) and token.type == "$END"


def _parse_path(token: Token) -> Path:
    """Split a path token into its keys and indices. Raises WhenError when it begins with an unknown name."""
    column = (token.start_pos or 0) + 1
    steps: list[str | int] = []
    for match in _STEP.finditer(token):
        index = match["index"]
        steps.append(int(index) if index is not None else match["one"] or match["two"] or match["key"])
    if steps[0] not in ROOTS:
        fix = suggest(str(steps[0]), ROOTS) if len(steps) > 1 else f"write `result.{token[:40]}`, or text in quotes"
        raise WhenError(f"unknown name `{steps[0]}`", column, fix)
    if len(steps) > STEPS_MAX:
        raise WhenError(f"the path has more than {STEPS_MAX} steps", column, "shorten it")
    return tuple(steps)


@v_args(meta=True)
class _TermBuilder(Transformer_NonRecursive[Token, Term]):
    """Converts the tree from lark to terms without recursion, so that nesting cannot exhaust the stack."""

    def _build_term(self, kind: str, meta: Meta, parts: Sequence[Any] = (), value: Any = None) -> Term:
        span = (0, 0) if meta.empty else (meta.start_pos, meta.end_pos)
        depth = 1 + max((part.depth for part in parts), default=0)
        if depth > DEPTH_MAX:
            raise WhenError(f"the expression is nested deeper than {DEPTH_MAX}", span[0] + 1, "make it simpler")
        return Term(kind, tuple(parts), value, depth, span)

    def negated(self, meta: Meta, parts: list[Term]) -> Term:
        return self._build_term("negated", meta, parts)

    def compared(self, meta: Meta, parts: list[Any]) -> Term:
        return self._build_term("compared", meta, (parts[0], parts[2]), str(parts[1]))

    def not_in(self, meta: Meta, parts: list[Term]) -> Term:
        return self._build_term("negated", meta, [self._build_term("contained", meta, parts)])

    def bracketed(self, meta: Meta, parts: list[Term]) -> Term:
        """Return the term inside the brackets, one level deeper, so that brackets count towards `DEPTH_MAX`."""
        (inner,) = parts
        deeper = self._build_term(inner.kind, meta, parts, inner.value)
        return msgspec.structs.replace(inner, depth=deeper.depth)

    def computed(self, meta: Meta, parts: list[Any]) -> Term:
        if len(parts) == 1:
            return parts[0]  # type: ignore[no-any-return]
        return self._build_term("computed", meta, parts[::2], tuple(str(operator) for operator in parts[1::2]))

    def signed(self, meta: Meta, parts: list[Any]) -> Term:
        """Represent `-x` as `0 - x`, and `+x` as `0 + x`."""
        zero = self._build_term("constant", meta, value=Decimal(0))
        return self._build_term("computed", meta, (zero, parts[1]), (str(parts[0]),))

    def number(self, meta: Meta, parts: list[Token]) -> Term:
        if len(parts[0].replace(".", "")) > DIGITS_MAX:
            raise WhenError(f"the number has more than {DIGITS_MAX} digits", meta.start_pos + 1, "round it")
        return self._build_term("constant", meta, value=Decimal(str(parts[0])))

    def text(self, meta: Meta, parts: list[Token]) -> Term:
        return self._build_term("constant", meta, value=str(parts[0][1:-1]))

    def true(self, meta: Meta, parts: list[Token]) -> Term:
        return self._build_term("constant", meta, value=True)

    def false(self, meta: Meta, parts: list[Token]) -> Term:
        return self._build_term("constant", meta, value=False)

    def null(self, meta: Meta, parts: list[Token]) -> Term:
        return self._build_term("constant", meta)

    def path(self, meta: Meta, parts: list[Token]) -> Term:
        return self._build_term("path", meta, value=_parse_path(parts[0]))

    def has(self, meta: Meta, parts: list[Token]) -> Term:
        return self._build_term("has", meta, value=_parse_path(parts[0]))

    def __default__(self, data: str, children: list[Term], meta: Meta) -> Term:
        return self._build_term(str(data), meta, children)


def _look_up(names: Mapping[str, Any], path: Path) -> Any:
    """Return the value at a path, or `MISSING`. Each name is read only once, because reading computes its value."""
    node: Any = names
    for position, step in enumerate(path):
        if not isinstance(node, Mapping):
            return read_path(node, path[position:])
        try:
            node = node[step]
        except KeyError:
            return MISSING
    return node


def _collect_paths(term: Term) -> list[Path]:
    paths = [term.value] if term.kind in ("path", "has") else []
    return paths + [path for part in term.parts for path in _collect_paths(part)]


def _evaluate_boolean(term: Term, text: str, lookup: PathLookup) -> bool:
    value = _evaluate(term, text, lookup)
    if isinstance(value, bool):
        return value
    raise ExpressionError(f"`{text[slice(*term.span)]}` is {describe_type(value)}, but must be true or false")


def _evaluate(term: Term, text: str, lookup: PathLookup) -> Any:
    """Evaluate a part of the expression ``text``. Raises ExpressionError."""
    source = text[slice(*term.span)]
    if term.kind == "constant":
        return term.value
    if term.kind == "has":
        return lookup(term.value) is not MISSING
    if term.kind == "path":
        value = lookup(term.value)
        if value is MISSING:
            raise ExpressionError(f"`{source}` is missing")
        return to_operand(value)
    if term.kind in ("either", "both"):
        return _evaluate_and_or(term, text, lookup)
    if term.kind == "negated":
        return not _evaluate_boolean(term.parts[0], text, lookup)
    values = [_evaluate(part, text, lookup) for part in term.parts]
    try:
        if term.kind == "listed":
            return values
        if term.kind == "contained":
            return is_contained(*values)
        if term.kind == "compared":
            return COMPARISONS[term.value](*values)
        total, *others = values
        for operator, other in zip(term.value, others, strict=True):
            total = compute(operator, total, other)
    except ExpressionError as unclear:
        raise ExpressionError(f"`{source}`: {unclear}") from None
    return total


def _evaluate_and_or(term: Term, text: str, lookup: PathLookup) -> bool:
    """Evaluate OR or AND. One true part decides an OR, and one false part decides an AND, even if other parts raise."""
    decisive = term.kind == "either"
    first_error: ExpressionError | None = None
    for part in term.parts:
        try:
            if _evaluate_boolean(part, text, lookup) is decisive:
                return decisive
        except ExpressionError as unclear:
            first_error = first_error or unclear
    if first_error is not None:
        raise first_error
    return not decisive
