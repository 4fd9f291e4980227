"""The effects of SQL, from its text alone. Pure.

A statement that starts with `SELECT` or `WITH` can still delete rows or read files of the server. This module therefore
parses each statement with sqlglot, and counts it as reading only if all its parts are known:

    >>> def list_kinds(sql):
    ...     return [effect.kind for effect in read_sql(sql, "postgres")]
    >>> list_kinds("SELECT count(*) FROM orders")
    ['read']
    >>> list_kinds("WITH gone AS (DELETE FROM orders RETURNING id) SELECT * FROM gone")
    ['delete']
    >>> list_kinds("SELECT pg_read_file('/etc/passwd')")
    ['unknown_sql']

A view, a trigger or an overloaded function can still hide an effect. If an agent should only read, give it a database
user that can only read.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from sluicegate.policies.parsing.work import spend
from sluicegate.schemas.effects import Effect

if TYPE_CHECKING:
    from sqlglot import exp
    from sqlglot.tokenizer_core import Token

CHARS_MAX: Final = 30_000
TOKENS_MAX: Final = 4_000
NODES_PER_TOKEN_MAX: Final = 5
"""How many nodes the parser may build. It tries alternatives, which takes exponential time for some nestings."""
DEPTH_MAX: Final = 16
"""How deeply SQL may be nested.

This is far below Python's recursion limit. That limit depends on the caller's stack, so `verify` could get another
result than the gate.
"""

_AMBIGUOUS: Final = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff]|\r(?!\n)|\\['\"`]|/\*[!M]|\{[#%{]|(?i:U&['\"])"
)
r"""Finds text that a server may read differently than sqlglot.

Examples are control characters, `\'` (an escape only with some settings), `/*! ... */` (MySQL runs this comment),
`{{ ... }}` and `{# ... #}` (sqlglot takes them for templates), and Unicode escapes after `U&'`.
"""
_DIALECT_SPECIFIC: Final = re.compile(r"[#`\\]|\$\w*\$|--\S|//|'''|\"\"\"|\[[^\[\]]*['\"]")
"""Finds quotes and comments that only some dialects have: `#`, a backtick, `$$`, `--x`, `//`, triple quotes, `[a']`."""
_NESTED_COMMENT: Final = re.compile(r"/\*(?:(?!\*/).)*?/\*", re.DOTALL)
"""Finds a comment that starts inside another, as in `/* a /* b */`. Servers disagree on where it ends."""
_EXPLAIN: Final = re.compile(
    r"(?i)(?:explain|describe|desc)\s+(?:\((?!\s*(?:select|with))[\w\s,]*\)\s*|"
    r"(?:analy[sz]e|verbose|extended|query\s+plan|format\s*=\s*\w+)\s+)*"
)
"""Matches the prefix of an explained statement, such as `EXPLAIN ANALYZE ` or `EXPLAIN (FORMAT JSON) `."""
_ONLY_READS: Final = re.compile(
    r"(?i)show\s[\w\s.`\"]+(?:like\s+'[\w%]*')?|(?:describe|desc)\s+(?:table\s+)?[\w.`\"]+|"
    r"pragma\s+(?:table_x?info|index_(?:list|info)|foreign_key_list)\s*\([\w'\" ]*\)|pragma\s+(?:table|database)_list|"
    r"(?:begin|start\s+transaction)(?:\s+transaction)?(?:\s+read\s+only)?|rollback|"
    r"set\s+(?:local\s+)?statement_timeout\s*(?:=|to)\s*'?\w+'?"
)
"""Matches harmless statements that are not queries: `SHOW TABLES`, `DESC orders`, `PRAGMA table_info(a)`, `BEGIN`."""
_CLIENT_COMMAND: Final = re.compile(
    r"\\(?:d[tinvfu]?|l|x|conninfo)\+?(?: [\w.*\"]+)?|\.(?:tables|schema|indexes|databases)(?: \w+)?|"
    r"\.(?:headers (?:on|off)|mode \w+)"
)
r"""Matches harmless commands of `psql` and `sqlite3`, such as `\dt`, `\d+ orders` and `.tables`."""
_MYSQL_CLIENT_COMMAND: Final = re.compile(r"(?im)^[^\S\n]*(?:system|source|delimiter|tee|pager)\b")
"""Finds a line that the `mysql` client handles itself, such as `system rm -rf src`."""
_SECRET_TABLES: Final = frozenset(
    "pg_shadow pg_authid pg_user_mapping pg_user_mappings pg_subscription user_mapping_options decrypted_secrets "
    "mysql.user mysql.global_priv".split()
)
"""System tables that hold passwords or their hashes."""
_FUNCTIONS_WITH_EFFECTS: Final = re.compile(
    r"(?i)nextvaluefor|read[a-z]+|.*sleep.*|ai[a-z]+|ml[a-z]+|generatetext|(?:to)?file"
)
"""Matches the names of sqlglot's classes for functions that do more than compute, such as `ReadCSV` and `NextValueFor`.
"""
_SYSTEM_FUNCTION: Final = re.compile(r"(?i)pg_|lo_|dblink|nextval")
"""Matches the start of the names of PostgreSQL's system functions, such as `pg_sleep` and `lo_unlink`."""
_PURE_FUNCTIONS: Final = re.compile(
    r"age|now|version|database|schema|current_(?:schemas?|database)|clock_timestamp|(?:statement|transaction)_timestamp|"
    r"make_(?:date|time|timestamp|timestamptz|interval)|justify_\w+|isfinite|timezone|date_(?:part|bin)|datetime|"
    r"julianday|unixepoch|unix_timestamp|strftime|curdate|weekday|yearweek|jsonb?_\w+|(?:row|array)_to_json|to_jsonb?|"
    r"array_\w+|cardinality|string_to_array|regexp_\w+|octet_length|btrim|strpos|quote_(?:ident|literal)|printf|"
    r"num_(?:non)?nulls|every|total|div|scale|gcd|lcm|to_(?:tsvector|tsquery|regclass)|(?:plain|phrase|websearch_)to_tsquery|"
    r"ts_(?:rank|headline)|similarity|generate_subscripts|format_type|(?:obj|col)_description|has_\w+_privilege|"
    r"pg_(?:size_pretty|(?:total_relation|relation|table|indexes|database|column)_size|typeof|backend_pid|"
    r"blocking_pids|is_in_recovery|postmaster_start_time|table_is_visible|"
    r"get_(?:indexdef|viewdef|constraintdef|functiondef|triggerdef|expr|userbyid))|"
    r"to(?:date|datetime|year|month|yyyymm|string|u?int\d+|float\d+|startof\w+)|today|yesterday|formatreadablesize"
)
"""Matches harmless functions for which sqlglot may have no class, such as `age`, `jsonb_pretty` and `pg_size_pretty`.
"""


def read_client_sql(text: str, dialect: str | None) -> list[Effect]:
    """Return the effects of what a client such as `psql` is given. Its own commands can run programs."""
    if _CLIENT_COMMAND.fullmatch(text.strip().removesuffix(";")):
        return [Effect("read", text.strip())]
    # In `mysql`, a final `\G` only changes how the result is printed.
    text = text.rstrip().removesuffix("\\G")
    # Any other backslash may start a command of the client, such as `\! rm -rf src`.
    if "\\" in text or (dialect == "mysql" and _MYSQL_CLIENT_COMMAND.search(text)):
        return [Effect("unknown_sql", text, "", 0, len(text))]
    return read_sql(text, dialect)


def read_sql(text: str, dialect: str | None) -> list[Effect]:
    """Return the effects of SQL statements, each with its position in the text. Raises nothing."""
    import sqlglot

    # Its warnings quote the statement, which must not reach a log.
    sqlglot.logger.disabled = True
    if len(text) > CHARS_MAX:
        return [Effect("too_long")]
    spend(5 * len(text))
    ambiguous_at = _find_ambiguity(text, dialect)
    if ambiguous_at is not None:
        excerpt = text[ambiguous_at : ambiguous_at + 40]
        return [Effect("unreadable", excerpt, "", ambiguous_at, min(len(text), ambiguous_at + 2))]
    dialect = dialect or "postgres"
    try:
        tokens = sqlglot.Dialect.get_or_raise(dialect).tokenize(text)
    except sqlglot.errors.SqlglotError:
        return [Effect("unreadable", text[:40], "", 0, len(text))]
    if len(tokens) > TOKENS_MAX:
        return [Effect("too_long")]
    spend(100 * len(tokens))
    effects = []
    for start, end, statement_tokens in _split_statements(tokens, text):
        for kind, subject in dict.fromkeys(_read_statement(text, start, end, statement_tokens, dialect)):
            effects.append(Effect(kind, subject or text[start:end], "", start, end))
    return effects


def _find_ambiguity(text: str, dialect: str | None) -> int | None:
    """Return the position of something that a server could read differently than the parser, or None."""
    found = _AMBIGUOUS.search(text)
    if found is None and dialect is None:
        found = _DIALECT_SPECIFIC.search(text)
    if found is None and dialect == "mysql":
        # In MySQL, `--` starts a comment only before white space: `1--1` is a subtraction.
        found = re.search(r"--\S", text)
    if found is not None:
        return found.start()
    comment_count = text.count("/*")
    if comment_count >= 100:  # searching so many for a nested comment could take too long
        return text.index("/*")
    if comment_count > 1 and (nested := _NESTED_COMMENT.search(text)):
        return nested.start()
    return None


def _split_statements(tokens: Sequence[Token], text: str) -> Iterator[tuple[int, int, list[Token]]]:
    """Yield each statement's start, end and tokens."""
    from sqlglot import TokenType

    statement: list[Token] = []
    for token in (*tokens, None):  # None ends a last statement that has no semicolon
        if token is not None and token.token_type != TokenType.SEMICOLON:
            statement.append(token)
        elif statement:
            start = statement[0].start
            semicolon_at = len(text) if token is None else token.start
            end = start + len(text[start:semicolon_at].rstrip())
            yield start, end, statement
            statement = []


def _read_statement(text: str, start: int, end: int, tokens: list[Token], dialect: str) -> Iterator[tuple[str, str]]:
    """Yield the kinds of effect of one statement, each with a subject if that is not the whole statement."""
    import sqlglot
    from sqlglot import exp

    reader, statement = sqlglot.Dialect.get_or_raise(dialect), text[start:end]
    if _ONLY_READS.fullmatch(statement) and not re.search(r"(?i)\binto\b", statement):
        yield "read", ""
        return
    try:
        # `EXPLAIN ANALYZE DELETE ...` really deletes, so the statement after the prefix is judged.
        explain = _EXPLAIN.match(statement)
        if explain is not None:
            text = statement[explain.end() :]
            tokens = reader.tokenize(text)
        trees = []
        if not _is_too_deep(tokens):
            nodes_max = min(NODES_PER_TOKEN_MAX * len(tokens), 2 * TOKENS_MAX)
            trees = reader.parser(max_nodes=nodes_max).parse(tokens, text)
    except Exception:  # noqa: BLE001  # the parser raises more than its own errors on strange input
        trees = []
    if len(trees) != 1 or trees[0] is None:
        yield "unreadable", ""
        return
    tree = trees[0]
    effects = [effect for effect in map(_classify_node, tree.walk()) if effect is not None]
    if effects:
        yield from effects
    elif isinstance(tree, exp.Query | exp.Values):
        yield "read", ""
    else:
        yield "unknown_sql", ""


def _is_too_deep(tokens: Sequence[Token]) -> bool:
    """Return whether brackets, `CASE` and prefix operators such as `NOT NOT x` nest deeper than `DEPTH_MAX`."""
    depth = prefix_count = 0
    for token in tokens:
        name = token.token_type.name
        if name in ("L_PAREN", "L_BRACKET", "L_BRACE", "CASE"):
            depth += 1
        elif name in ("R_PAREN", "R_BRACKET", "R_BRACE", "END"):
            depth = max(depth - 1, 0)
        if name in ("NOT", "DASH", "PLUS", "TILDE"):
            prefix_count += 1
        else:
            prefix_count = 0
        if depth + prefix_count > DEPTH_MAX:
            return True
    return False


def _classify_node(node: exp.Expr) -> tuple[str, str] | None:
    """Return the kind of effect and the subject of one node of a statement, or None if the node is harmless."""
    from sqlglot import exp

    if isinstance(node, exp.Drop | exp.TruncateTable | exp.Delete | exp.DropPartition):
        return "delete", ""
    if isinstance(node, exp.Update):
        # `UPDATE orders SET total = 0` overwrites every row, and `WHERE 1 = 1` does not change that.
        where = node.args.get("where")
        selects_rows = where is not None and where.find(exp.Column) is not None
        kind = "database_write" if selects_rows else "delete"
        return kind, ""
    # sqlglot returns a `Command` for a statement that it does not understand. `PropertyEQ` is `@a := 1`.
    if isinstance(node, exp.Copy | exp.Command | exp.PropertyEQ | exp.Set):
        return "unknown_sql", ""
    if isinstance(node, exp.DML | exp.Create | exp.Alter | exp.Into | exp.Lock | exp.Grant | exp.Revoke | exp.Commit):
        return "database_write", ""
    if isinstance(node, exp.Table):
        name, qualified_name = node.name.lower(), f"{node.db}.{node.name}".lower()
        if name in _SECRET_TABLES or qualified_name in _SECRET_TABLES:
            return "secrets", node.name
        if "/" in name or name == "file":  # `SELECT * FROM '/etc/passwd'` reads a file in some databases
            return "unknown_sql", node.name
    # PostgreSQL also calls `f(x)` if it is written `(x).f` or `x.f`.
    is_field = isinstance(node, exp.Dot) and isinstance(node.expression, exp.Identifier)
    is_system_column = isinstance(node, exp.Column) and node.table and _SYSTEM_FUNCTION.match(node.name)
    if is_field or is_system_column:
        return "unknown_sql", node.name
    if isinstance(node, exp.Func):
        return _classify_function(node)
    return None


def _classify_function(node: exp.Func) -> tuple[str, str] | None:
    """Return `unknown_sql` and the name of a function, or None if the function is known to be harmless."""
    from sqlglot import exp

    # sqlglot has a class for each function that it knows, and calls the others anonymous.
    is_anonymous = isinstance(node, exp.Anonymous | exp.AnonymousAggFunc)
    name = node.name if is_anonymous else type(node).__name__
    # In another schema, a known name can be any function: `evil.lower(x)`.
    is_qualified = (
        isinstance(node.parent, exp.Dot)
        and node.parent.this.name.lower() != "pg_catalog"
        and node.parent.expression is node
    )
    is_unlisted = is_anonymous and not _PURE_FUNCTIONS.fullmatch(name.lower())
    if is_qualified or is_unlisted or _FUNCTIONS_WITH_EFFECTS.fullmatch(name):
        return "unknown_sql", f"{name}()"
    return None
