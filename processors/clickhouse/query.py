"""Check that an auditor's SQL calls only functions that compute values, which ClickHouse cannot enforce itself.

ClickHouse already keeps a query from writing, reading other databases and changing settings, because the query runs
read-only as a user with rights on one tenant. But ClickHouse has no access rights for functions. The embedded
ClickHouse answers `file('/etc/passwd')` for any user, and some functions can run for hours without checking the time
limit.

The check has two stages. `check_text` accepts only a SELECT, or a simple statement such as `SHOW TABLES`:

    >>> check_text("/* how many? */ SELECT count() FROM jobs;")
    ('SELECT count() FROM jobs', True)
    >>> check_text("DROP TABLE events")
    Traceback (most recent call last):
    sluicegate.schemas.errors.BadInput: a query must start with SELECT or WITH, not `DROP`; ...

For a SELECT, the caller then has ClickHouse parse the exact text that will run, with `EXPLAIN AST`, which executes
nothing. `check_tree` requires every node and function of that syntax tree to be on an allowlist.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from sluicegate.processors.clickhouse.service import QUERY_CHARS_MAX
from sluicegate.schemas.errors import BadInput

_LEADING_COMMENTS: Final = re.compile(r"(?>\s+|--[^\n]*|/\*.*?\*/)*", re.DOTALL)
_SELECT: Final = re.compile(r"(desc(ribe)?(\s+table)?\s*\()?[(\s]*+(select|with)\b", re.IGNORECASE)
_NAME: Final = r"""(\w+|`[\w-]+`|"[\w-]+")"""
# This pattern must match the whole statement. `check_tree` cannot check a SHOW, because its syntax tree leaves out the
# WHERE clause, which could call any function.
_LISTING: Final = re.compile(
    rf"(show (databases|(full )?(temporary )?(tables|columns from {_NAME}(\.{_NAME})?)( (from|in) {_NAME})?)"
    rf"( like '([\w%-]|\\\\)*')?"
    rf"|(desc|describe|exists|show create)( table| view)? {_NAME}(\.{_NAME})?)( format \w+)?",
    re.IGNORECASE | re.ASCII,
)
_CHILDREN: Final = re.compile(r" \(children (\d+)\)$")
_ALLOWED_NODES: Final = frozenset(
    """SelectWithUnionQuery SelectIntersectExceptQuery SelectQuery ExpressionList TablesInSelectQuery
    TablesInSelectQueryElement TableExpression TableIdentifier TableJoin ArrayJoin Subquery WithElement Function
    Identifier Literal Asterisk QualifiedAsterisk ColumnsListMatcher ColumnsExceptTransformer OrderByElement
    WindowDefinition WindowListElement SampleRatio ColumnsTransformerList ColumnsReplaceTransformer DataType
    DescribeQuery""".split()
)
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
    rowNumberInAllBlocks countDigits finalizeAggregation untuple grouping interval
    version currentDatabase database currentUser user _cast""".lower().split()
)
_DENIED_FUNCTIONS: Final = frozenset(
    """chdb formatrow formatrownonewline groupformat servertimezone aggthrow flamegraph isprime isprobableprime
    multifuzzymatchallindices multifuzzymatchany multifuzzymatchanyindex arrayautocorrelation""".split()
)
_DENIED_PATTERN: Final = re.compile("distance|levenshtein|similarity|naivebayes|random|^kql|^timeseries|shuffle")
"""Functions that take quadratic time within one row, which no time limit interrupts, or are useless for a log."""
_SEARCH_FUNCTIONS: Final = re.compile("has|indexof|countequal|mapcontains.*")
"""Functions that search an array or a map without copying it. Inside a lambda, they can take quadratic time.

Other functions copy the collection for each element of the lambda, so the memory limit stops them.
"""

FUNCTIONS_SQL: Final = (
    "SELECT lower(f.name) AS name, f.is_aggregate OR o.is_aggregate AS is_aggregate, f.origin = 'System' AND "
    f"if(f.alias_to = '', f.categories, o.categories) IN ({', '.join(repr(name) for name in _CATEGORIES)}) AS computes "
    "FROM system.functions AS f LEFT ANY JOIN system.functions AS o ON f.alias_to = o.name AND f.alias_to != ''"
)
"""Lists ClickHouse's functions, and whether each is in an allowed category. Any new category is forbidden."""
COMBINATORS_SQL: Final = "SELECT lower(name) FROM system.aggregate_function_combinators"


def _is_denied(name: str) -> bool:
    return name in _DENIED_FUNCTIONS or _DENIED_PATTERN.search(name) is not None


class FunctionAllowlist(msgspec.Struct, frozen=True):
    """Which functions of a ClickHouse version an auditor may call. All names are in lower case.

    ``functions`` are allowed, and ``aggregates`` are the aggregate functions among them. ``combinators`` are the
    suffixes that an aggregate can take, such as the `if` of `countIf`. ``forbidden`` are all other known functions.
    """

    functions: frozenset[str]
    aggregates: frozenset[str]
    combinators: tuple[str, ...]
    forbidden: frozenset[str]

    @classmethod
    def from_rows(cls, functions: Sequence[Sequence[Any]], combinators: Iterable[str]) -> FunctionAllowlist:
        """Build it from the results of `FUNCTIONS_SQL` and `COMBINATORS_SQL`."""
        rows = [(name, is_aggregate) for name, is_aggregate, computes in functions if computes and not _is_denied(name)]
        allowed = frozenset(name for name, _ in rows) | _EXTRA_FUNCTIONS
        return cls(
            allowed,
            frozenset(name for name, is_aggregate in rows if is_aggregate),
            tuple(combinators),
            frozenset(row[0] for row in functions) - allowed,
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


def check_text(sql: str) -> tuple[str, bool]:
    """Return the text to run, and whether it is a SELECT, which needs `check_tree`. Raises BadInput with advice."""
    if len(sql) > QUERY_CHARS_MAX:
        raise BadInput(f"the query has {len(sql)} characters, more than {QUERY_CHARS_MAX}; shorten it")
    # The text that runs must begin with the keyword: after `EXPLAIN AST`, anything else could be an option of that.
    sql = _LEADING_COMMENTS.sub("", sql, 1).rstrip().removesuffix(";").rstrip()
    if not sql:
        raise BadInput("the query is empty; write a SELECT")
    if _SELECT.match(sql):
        return sql, True
    if _LISTING.fullmatch(listing := " ".join(sql.split())):
        return listing, False
    raise BadInput(
        f"a query must start with SELECT or WITH, not `{sql.split()[0][:40]}`; "
        "of other statements only `SHOW TABLES`, `SHOW COLUMNS FROM <table>` and `DESCRIBE <table>` work"
    )


def check_tree(lines: Sequence[str], allowlist: FunctionAllowlist) -> None:
    """Check each line of the output of `EXPLAIN AST`. Raises BadInput, naming what is not allowed.

    Each line is one node, indented by one space for each level: `  Function count (children 1)`.
    """
    path: list[str] = []  # the nodes from the root to the current node
    # A quoted name can contain text that looks like further nodes. To notice that, track the depth that each of the
    # remaining lines must have, according to the numbers of children announced so far.
    awaited_depths = [0]
    for index, line in enumerate(lines):
        depth = len(line) - len(line.lstrip(" "))
        if not awaited_depths or awaited_depths.pop() != depth:
            raise BadInput("a quoted name contains a line break, or ends like a node of the syntax tree; rename it")
        children = _CHILDREN.search(line)
        awaited_depths += [depth + 1] * min(int(children[1]) if children else 0, len(lines))
        node, _, rest = line.strip().partition(" ")
        del path[depth:]
        parent = path[-1] if path else ""
        name = rest.split(" (")[0]
        path.append(_LAMBDA if (node, name) == ("Function", _LAMBDA) else node)
        if node not in _ALLOWED_NODES:
            reason = "a query cannot change settings" if node == "Set" else "use plain SELECTs, joins and functions"
            raise BadInput(f"`{node}` is not allowed in a query: {reason}")
        if node == "Function" and parent == "TableExpression":
            if name.lower() not in _TABLE_FUNCTIONS:
                raise BadInput(f"table function `{name}` is not allowed, because it reads other data")
        elif node == "Function" and not allowlist.allows(name):
            raise BadInput(f"function `{name}` is not allowed")
        elif node == "Identifier" and name.lower() in allowlist.forbidden:  # `arrayMap(file, paths)` would call it
            raise BadInput(f"function `{name}` is not allowed; if this is an alias of yours, rename it")
        elif node == "Function" and _LAMBDA in path and _is_unbounded_search(name, lines[index + 1 : index + 3]):
            reason = "would search an array for each element, which can take too long"
            raise BadInput(f"`{name}` within a lambda {reason}; use IN, arrayIntersect or a join")


def _is_unbounded_search(function: str, arguments: Sequence[str]) -> bool:
    """Check whether a call searches a collection that may be long.

    ``arguments`` are the two lines after the call's own line: the node of the argument list, and the first argument. A
    literal collection is harmless, because the length of the query limits its size.
    """
    is_literal = any(line.strip().startswith(("Literal ", "Function array ")) for line in arguments[1:])
    return _SEARCH_FUNCTIONS.fullmatch(function.lower()) is not None and not is_literal
