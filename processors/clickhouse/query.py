"""Checks an auditor's SQL: one SELECT over this tenant's tables, with functions that only compute.

There are four independent barriers. The text must be one statement with balanced brackets and no comments. ClickHouse's
own parser lists its nodes, tables and functions (`EXPLAIN AST`, which runs nothing), and each must be on an allowlist.
The query runs as ``SELECT * FROM (...)``, where a second statement, `INTO OUTFILE` or `FORMAT` is a syntax error. And
the connection is read-only and limited.

`readonly=1` alone is not enough: the embedded ClickHouse still answers `file('/etc/passwd')`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.processors.clickhouse.service import QUERY_CHARS_MAX
from sluicegate.schemas.errors import BadInput

_TOKEN: Final = re.compile(
    r"""
      (?P<space>[ \t\r\n]+)
    | (?P<comment>--|/\*|\#)
    | (?P<text>'(?:[^'\\]|\\.|'')*')
    | (?P<name>"[^"\\()\r\n]*"|`[^`\\()\r\n]*`)
    | (?P<word>[A-Za-z_][A-Za-z0-9_]*)
    | (?P<number>[0-9][A-Za-z0-9_]*(?:\.[0-9]+(?:[eE][+-]?[0-9]+)?)?|\.[0-9]+)
    | (?P<open>[(\[{])
    | (?P<close>[)\]}])
    | (?P<sign>->|::|\|\||[-+*/%=<>!,.:?|])
    """,
    re.VERBOSE | re.DOTALL,
)
_BRACKET_PAIRS: Final = {")": "(", "]": "[", "}": "{"}
_FORBIDDEN_WORDS: Final = {
    "into": "a query cannot write",
    "outfile": "a query cannot write files",
    "infile": "a query cannot read files",
}
_ALLOWED_NODES: Final = frozenset(
    """SelectWithUnionQuery SelectIntersectExceptQuery SelectQuery ExpressionList TablesInSelectQuery
    TablesInSelectQueryElement TableExpression TableIdentifier TableJoin ArrayJoin Subquery WithElement Function
    Identifier Literal Asterisk QualifiedAsterisk ColumnsListMatcher ColumnsExceptTransformer OrderByElement
    WindowDefinition WindowListElement SampleRatio ColumnsTransformerList ColumnsReplaceTransformer DataType""".split()
)
_NODE_REASONS: Final = {
    "Set": "a query cannot change settings",
    "QueryParameter": "write the value into the query",
}
_LAMBDA: Final = "lambda"
_TABLE_FUNCTIONS: Final = frozenset(("numbers", "zeros", "values", "generate_series", "generateseries"))
_CATEGORIES: Final = (
    "Aggregate Functions",
    "Arithmetic",
    "Arrays",
    "Bit",
    "Bitmap",
    "Comparison",
    "Conditional",
    "Dates and Times",
    "Encoding",
    "Hash",
    "IP Address",
    "JSON",
    "Logical",
    "Map",
    "Mathematical",
    "Null",
    "Rounding",
    "String",
    "String Replacement",
    "String Search",
    "String Splitting",
    "Time Window",
    "Tuple",
    "Type Conversion",
    "URL",
    "UUID",
)
_EXTRA_FUNCTIONS: Final = frozenset(
    """in notin globalin globalnotin nullin notnullin lambda exists casewithexpression caseWithoutExpression tuple array
    toTypeName transform identity materialize formatReadableSize formatReadableQuantity formatReadableTimeDelta bar
    rowNumberInAllBlocks countDigits finalizeAggregation untuple grouping interval""".lower().split()
)
_DENIED_FUNCTIONS: Final = frozenset(
    """chdb formatrow formatrownonewline groupformat servertimezone aggthrow flamegraph isprime isprobableprime
    multifuzzymatchallindices multifuzzymatchany multifuzzymatchanyindex arrayautocorrelation""".split()
)
_DENIED_PATTERN: Final = re.compile("distance|levenshtein|similarity|naivebayes|random|^kql|^timeseries|shuffle")
"""Functions that take quadratic time within one row, which no time limit interrupts, or are useless for a log."""
_SEARCH_FUNCTIONS: Final = re.compile("has|indexof|countequal|mapcontains.*")
"""These search an array or map in place. Others copy it per element of a lambda, so the memory limit stops them."""

FUNCTIONS_SQL: Final = (
    "SELECT lower(f.name) AS name, f.is_aggregate OR o.is_aggregate AS is_aggregate FROM system.functions AS f "
    "LEFT ANY JOIN system.functions AS o ON f.alias_to = o.name AND f.alias_to != '' "
    f"WHERE if(f.alias_to = '', f.categories, o.categories) IN ({', '.join(repr(name) for name in _CATEGORIES)}) "
    "AND f.origin = 'System'"
)
"""Asks the engine for its functions of the allowed kinds: what a newer engine adds elsewhere stays forbidden."""
COMBINATORS_SQL: Final = "SELECT lower(name) FROM system.aggregate_function_combinators"
DATABASES_SQL: Final = "SELECT name FROM system.databases"


def _is_denied(name: str) -> bool:
    return name in _DENIED_FUNCTIONS or _DENIED_PATTERN.search(name) is not None


class FunctionAllowlist(msgspec.Struct, frozen=True):
    """The allowed functions of an engine (lower case), the aggregates among them, and its combinators."""

    functions: frozenset[str]
    aggregates: frozenset[str]
    combinators: tuple[str, ...]

    @classmethod
    def from_rows(cls, functions: Iterable[tuple[str, bool]], combinators: Iterable[str]) -> FunctionAllowlist:
        """Build it from the results of `FUNCTIONS_SQL` and `COMBINATORS_SQL`."""
        rows = [(name, is_aggregate) for name, is_aggregate in functions if not _is_denied(name)]
        return cls(
            frozenset(name for name, _ in rows) | _EXTRA_FUNCTIONS,
            frozenset(name for name, is_aggregate in rows if is_aggregate),
            tuple(combinators),
        )

    def allows(self, function: str) -> bool:
        """Check whether a function, or an aggregate with combinators (`countIf`), only computes."""
        name = function.lower()
        if name in self.functions:
            return True
        candidates = [name]
        while candidates:
            name = candidates.pop()
            if name in self.aggregates:
                return True
            candidates.extend(
                name.removesuffix(suffix) for suffix in self.combinators if name.endswith(suffix) and name != suffix
            )
        return False


def wrap_query(sql: str, rows_max: int) -> str:
    """Wrap a query in the only form that is run. One row above the limit shows that the result is truncated."""
    return f"SELECT * FROM (\n{sql}\n) LIMIT {rows_max + 1}"


def check_text(sql: str) -> str:
    """Check a query's text and return it stripped, without a final semicolon. Raises BadInput with advice."""
    sql = sql.strip()
    if sql.endswith(";"):
        sql = sql[:-1].rstrip()
    if not sql:
        raise BadInput("the query is empty; write a SELECT")
    if len(sql) > QUERY_CHARS_MAX:
        raise BadInput(f"the query has {len(sql)} characters, more than {QUERY_CHARS_MAX}; shorten it")
    first_keyword = ""
    open_brackets: list[str] = []
    position = 0
    while position < len(sql):
        token = _TOKEN.match(sql, position)
        if token is None:
            raise BadInput(_describe_bad_char(sql[position]))
        kind, text = str(token.lastgroup), token.group()
        position = token.end()
        if kind == "comment":
            raise BadInput(f"comments (`{text}`) are not allowed in a query; remove them")
        if kind == "word":
            first_keyword = first_keyword or text.lower()
            if text.lower() in _FORBIDDEN_WORDS:
                raise BadInput(f"`{text}` is not allowed: {_FORBIDDEN_WORDS[text.lower()]}")
        if kind == "open":
            open_brackets.append(text)
        elif kind == "close" and (not open_brackets or open_brackets.pop() != _BRACKET_PAIRS[text]):
            raise BadInput(f"`{text}` has no opening bracket")
    if open_brackets:
        raise BadInput(f"`{open_brackets[-1]}` has no closing bracket")
    if first_keyword not in ("select", "with"):
        raise BadInput(
            f"a query must start with SELECT or WITH, not `{sql.split()[0][:40]}`; "
            "`SHOW TABLES` and `DESCRIBE <table>` also work"
        )
    return sql


def _describe_bad_char(char: str) -> str:
    if char == ";":
        return "only one statement is allowed; remove the `;`"
    if char in "'\"`":
        return f"a {char} is not closed, or a quoted name contains a backslash, bracket or line break"
    return f"`{char}` is not allowed outside quotes"


def check_tree(tree: Iterable[str], allowlist: FunctionAllowlist, database: str, databases: Iterable[str]) -> None:
    """Check each node of the engine's own syntax tree. Raises BadInput, naming what is not allowed.

    ``databases`` are all that the engine has now; only ``database`` may be named.
    """
    other_databases = {name.lower() for name in databases} - {database.lower()}
    path: list[str] = []
    lines = list(tree)
    for index, line in enumerate(lines):
        depth = len(line) - len(line.lstrip(" "))
        node, _, rest = line.strip().partition(" ")
        del path[depth:]
        parent = path[-1] if path else ""
        name = rest.split(" (")[0]
        path.append(_LAMBDA if (node, name) == ("Function", _LAMBDA) else node)
        if node not in _ALLOWED_NODES:
            reason = _NODE_REASONS.get(node, "use plain SELECTs, joins and functions")
            raise BadInput(f"`{node}` is not allowed in a query: {reason}")
        if node == "TableIdentifier" and "." in name and name.rsplit(".", 1)[0] != database:
            raise BadInput(f"only tables of `{database}` can be read, not `{name}`")
        if node == "Identifier" and "." in name and name.split(".", 1)[0].lower() in other_databases:
            raise BadInput(f"only tables of `{database}` can be read, not `{name}`")
        if node == "Function" and parent == "TableExpression":
            if name.lower() not in _TABLE_FUNCTIONS:
                raise BadInput(f"table function `{name}` is not allowed, because it reads other data")
        elif node == "Function" and not allowlist.allows(name):
            raise BadInput(f"function `{name}` is not allowed")
        elif node == "Function" and _LAMBDA in path and _is_unbounded_search(name, lines[index + 1 : index + 3]):
            reason = "would search an array for each element, which can take too long"
            raise BadInput(f"`{name}` within a lambda {reason}; use IN, arrayIntersect or a join")


def _is_unbounded_search(function: str, arguments: list[str]) -> bool:
    """Check whether a call searches a possibly long collection; ``arguments[1]`` is its first argument.

    A literal is bounded by the length of the query.
    """
    is_literal = any(line.strip().startswith(("Literal ", "Function array ")) for line in arguments[1:])
    return _SEARCH_FUNCTIONS.fullmatch(function.lower()) is not None and not is_literal
