"""The effects of SQL, from its text alone. Pure.

Only a query made of known parts counts as reading. A view, a trigger or an overloaded function can still hide an
effect, so give an agent that should only read a database user that can only read.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.effects import Effect

if TYPE_CHECKING:
    from sqlglot import exp
    from sqlglot.tokenizer_core import Token

CHARS_MAX: Final = 30_000
TOKENS_MAX: Final = 4_000
NODES_PER_TOKEN_MAX: Final = 5
"""How many nodes the parser may build. It tries alternatives, which takes exponential time for some nestings."""
DEPTH_MAX: Final = 16
"""How deeply SQL may be nested. Far below Python's own limit, at which a replay could fail at another place."""

_AMBIGUOUS: Final = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff]|\r(?!\n)|\\['\"`]|/\*[!M]|\{[#%{]|(?i:U&['\"])"
)
"""What a setting of the server, or sqlglot's support of templates, decides how to read."""
_DIALECT_SPECIFIC: Final = re.compile(r"[#`\\]|\$\w*\$|--\S|//|'''|\"\"\"|\[[^\]]*['\"]")
_NESTED_COMMENT: Final = re.compile(r"/\*(?:(?!\*/).)*?/\*", re.DOTALL)
_EXPLAIN: Final = re.compile(
    r"(?i)(?:explain|describe|desc)\s+(?:\((?!\s*(?:select|with))[\w\s,]*\)\s*|"
    r"(?:analy[sz]e|verbose|extended|query\s+plan|format\s*=\s*\w+)\s+)*"
)
_ONLY_READS: Final = re.compile(
    r"(?i)show\s+[\w\s.`\"]+(?:like\s+'[\w%]*')?|(?:describe|desc)\s+(?:table\s+)?[\w.`\"]+|"
    r"pragma\s+(?:table_x?info|index_(?:list|info)|foreign_key_list)\s*\([\w'\" ]*\)|pragma\s+(?:table|database)_list|"
    r"(?:begin|start\s+transaction)(?:\s+transaction)?(?:\s+read\s+only)?|rollback|"
    r"set\s+(?:local\s+)?statement_timeout\s*(?:=|to)\s*'?\w+'?"
)
_CLIENT_COMMAND: Final = re.compile(
    r"\\(?:d[tinvfu]?|l|x|conninfo)\+?(?: [\w.*\"]+)?|\.(?:tables|schema|indexes|databases)(?: \w+)?|"
    r"\.(?:headers (?:on|off)|mode \w+)"
)
_SECRET_TABLES: Final = frozenset(
    "pg_shadow pg_authid pg_user_mapping pg_user_mappings pg_subscription user_mapping_options decrypted_secrets "
    "mysql.user mysql.global_priv".split()
)
_FUNCTIONS_WITH_EFFECTS: Final = re.compile(
    r"(?i)nextvaluefor|read[a-z]+|.*sleep.*|ai[a-z]+|ml[a-z]+|generatetext|(?:to)?file"
)
"""Names of sqlglot's own classes of functions."""
_SYSTEM_FUNCTION: Final = re.compile(r"(?i)pg_|lo_|dblink|nextval")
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


def read_client_sql(text: str, dialect: str | None) -> list[Effect]:
    """Return the effects of what a client such as `psql` is given. Its own commands can run programs."""
    if _CLIENT_COMMAND.fullmatch(text.strip().removesuffix(";")):
        return [Effect("read", text.strip())]
    text = text.rstrip().removesuffix("\\G")
    if "\\" in text or (dialect == "mysql" and re.search(r"(?im)^\s*(?:system|source|delimiter|tee|pager)\b", text)):
        return [Effect("unknown_sql", text, "", 0, len(text))]
    return read_sql(text, dialect)


def read_sql(text: str, dialect: str | None) -> list[Effect]:
    """Return the effects of SQL statements, each with its position in the text. Raises nothing."""
    import sqlglot

    # Its warnings quote the statement, which must not reach a log.
    sqlglot.logger.disabled = True
    if len(text) > CHARS_MAX:
        return [Effect("too_long")]
    if (doubt := _find_doubt(text, dialect)) is not None:
        return [Effect("unreadable", text[doubt : doubt + 40], "", doubt, min(len(text), doubt + 2))]
    try:
        tokens = sqlglot.Dialect.get_or_raise(dialect or "postgres").tokenize(text)
    except sqlglot.errors.SqlglotError:
        return [Effect("unreadable", text[:40], "", 0, len(text))]
    if len(tokens) > TOKENS_MAX:
        return [Effect("too_long")]
    return [
        Effect(kind, subject or text[start:end], "", start, end)
        for start, end, statement in _split_statements(tokens, text)
        for kind, subject in dict.fromkeys(_read_statement(text, start, end, statement, dialect or "postgres"))
    ]


def _find_doubt(text: str, dialect: str | None) -> int | None:
    """Return the position of something that a server could read otherwise than the parser."""
    doubt = _AMBIGUOUS.search(text) or (_DIALECT_SPECIFIC.search(text) if dialect is None else None)
    if doubt is None and dialect == "mysql":
        doubt = re.search(r"--\S", text)  # no comment there
    if doubt is None and text.count("/*") > 1:
        doubt = _NESTED_COMMENT.search(text) if text.count("/*") < 100 else re.search(r"/\*", text)
    return None if doubt is None else doubt.start()


def _split_statements(tokens: Sequence[Token], text: str) -> Iterator[tuple[int, int, list[Token]]]:
    """Yield each statement's start, end and tokens."""
    from sqlglot import TokenType

    statement: list[Token] = []
    for token in (*tokens, None):
        if token is not None and token.token_type != TokenType.SEMICOLON:
            statement.append(token)
        elif statement:
            start = statement[0].start
            yield start, start + len(text[start : None if token is None else token.start].rstrip()), statement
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
        if (explain := _EXPLAIN.match(statement)) is not None:  # `EXPLAIN ANALYZE` runs its statement
            text = statement[explain.end() :]
            tokens = reader.tokenize(text)
        trees = (
            []
            if _is_too_deep(tokens)
            else reader.parser(max_nodes=min(NODES_PER_TOKEN_MAX * len(tokens), 2 * TOKENS_MAX)).parse(tokens, text)
        )
    except Exception:  # noqa: BLE001  # the parser raises more than its own errors on strange input
        trees = []
    if len(trees) != 1 or trees[0] is None:
        yield "unreadable", ""
        return
    effects = [effect for node in trees[0].walk() if (effect := _classify_node(node)) is not None]
    yield from effects or [("read" if isinstance(trees[0], exp.Query | exp.Values) else "unknown_sql", "")]


def _is_too_deep(tokens: Sequence[Token]) -> bool:
    """Return whether brackets, `CASE` and runs of prefix operators nest deeper than `DEPTH_MAX`."""
    depth = run = 0
    for name in (token.token_type.name for token in tokens):
        depth += (name in ("L_PAREN", "L_BRACKET", "L_BRACE", "CASE")) - (
            name in ("R_PAREN", "R_BRACKET", "R_BRACE", "END")
        )
        depth, run = max(depth, 0), run + 1 if name in ("NOT", "DASH", "PLUS", "TILDE") else 0
        if depth + run > DEPTH_MAX:
            return True
    return False


def _classify_node(node: exp.Expr) -> tuple[str, str] | None:
    from sqlglot import exp

    if isinstance(node, exp.Drop | exp.TruncateTable | exp.Delete | exp.DropPartition):
        return "delete", ""
    if isinstance(node, exp.Update):
        where = node.args.get("where")
        return "database_write" if where is not None and where.find(exp.Column) else "delete", ""
    if isinstance(node, exp.Copy | exp.Command | exp.PropertyEQ | exp.Set):
        return "unknown_sql", ""
    if isinstance(node, exp.DML | exp.Create | exp.Alter | exp.Into | exp.Lock | exp.Grant | exp.Revoke | exp.Commit):
        return "database_write", ""
    if isinstance(node, exp.Table) and not _SECRET_TABLES.isdisjoint(
        (node.name.lower(), f"{node.db}.{node.name}".lower())
    ):
        return "secrets", node.name
    if isinstance(node, exp.Table) and ("/" in node.name or node.name.lower() == "file"):  # it reads a file
        return "unknown_sql", node.name
    # PostgreSQL calls `f(x)` also if it is written `(x).f` or `x.f`.
    is_field = isinstance(node, exp.Dot) and isinstance(node.expression, exp.Identifier)
    if is_field or (isinstance(node, exp.Column) and node.table and _SYSTEM_FUNCTION.match(node.name)):
        return "unknown_sql", node.name
    if isinstance(node, exp.Func):
        is_unnamed = isinstance(node, exp.Anonymous | exp.AnonymousAggFunc)
        name = node.name if is_unnamed else type(node).__name__
        # In another schema, a known name can be any function.
        is_qualified = (
            isinstance(node.parent, exp.Dot)
            and node.parent.this.name.lower() != "pg_catalog"
            and node.parent.expression is node
        )
        if (
            is_qualified
            or _FUNCTIONS_WITH_EFFECTS.fullmatch(name)
            or (is_unnamed and not _PURE_FUNCTIONS.fullmatch(name.lower()))
        ):
            return "unknown_sql", f"{name}()"
    return None
