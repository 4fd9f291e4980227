"""What the gate reads in SQL."""

from __future__ import annotations

from typing import Final

import pytest

from sluicegate.policies.calls.effects import collect_tags
from sluicegate.policies.calls.sql import read_sql

CASES: Final = {
    "read": [
        "SELECT id, deleted_at FROM orders WHERE note = 'x; DROP TABLE orders' LIMIT 10;",
        "-- before we delete\n/* anything */ SELECT count(*) FILTER (WHERE paid) FROM orders",
        "WITH RECURSIVE t(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM t WHERE n < 9) SELECT sum(n) FROM t",
        "SELECT date_trunc('day', at), percentile_cont(0.9) WITHIN GROUP (ORDER BY total) FROM orders GROUP BY 1",
        "SELECT rank() OVER (PARTITION BY a ORDER BY b DESC), data->>'x', CASE WHEN a THEN 1 END::text FROM t",
        "SELECT pg_size_pretty(pg_catalog.pg_total_relation_size('orders'))",
        "SELECT * FROM a JOIN b USING (id) LEFT JOIN LATERAL (SELECT 1 FROM c WHERE c.id IN (SELECT 2)) d ON true",
        "EXPLAIN (ANALYZE, BUFFERS) SELECT * FROM orders", "SHOW server_version", "BEGIN; SELECT 1; ROLLBACK",
    ],
    "delete": [
        "DELETE FROM orders WHERE id = 1", "select 1; commit; drop table orders", "TRUNCATE orders",
        "WITH gone AS (DELETE FROM orders RETURNING id) SELECT count(*) FROM gone",
        "explain analyze delete from orders", "UPDATE accounts SET balance = 0 WHERE 1 = 1",
        "ALTER TABLE orders DROP COLUMN total", "SELECT $$'$$; DROP TABLE a; --'",
    ],
    "database_write": [
        "INSERT INTO a VALUES (1)", "UPDATE a SET b = 1 WHERE id = 2", "SELECT * INTO leak FROM customers",
        "SELECT * FROM a FOR UPDATE", "GRANT ALL ON a TO PUBLIC", "CREATE TABLE a (b int)",
    ],
    "secrets": ["SELECT * FROM pg_catalog.PG_AUTHID"],
    "unknown": [
        "SELECT pg_terminate_backend(1)", "SELECT nextval('a')", "SELECT pg_sleep(9)", "SELECT * FROM dblink('a', 'b')",
        "SELECT evil.now()", "SELECT lower(pg_read_file('/etc/passwd'))", "COPY a TO PROGRAM 'ls'", "CALL purge()",
        "DO $$ BEGIN END $$", "SET ROLE admin", "VACUUM FULL", "SELECT 'a\\'; DROP TABLE a; --'", "SELECT 1 /*! , 2 */",
        "SELECT 1 /* /* */ ; DROP TABLE a */", "SELECT 1 --\rDROP", "SELECT {# 1 #} 2", "SELEC 1", "SELECT 'open",
        "SELECT " + "(" * 40 + "1" + ")" * 40, "SELECT " + "1, " * 9_000 + "1", "SHOW a; EXECUTE b",
    ],
}  # fmt: skip


@pytest.mark.parametrize(
    ("tag", "text"), [pytest.param(tag, text, id=text[:50]) for tag, texts in CASES.items() for text in texts]
)
def test_sql_gets_its_tag(tag: str, text: str) -> None:
    """A query gets no other."""
    tags = collect_tags(read_sql(text, "postgres"))
    assert tags == {tag} if tag == "read" else tag in tags


@pytest.mark.parametrize("text", ["SELECT 1 # 2", "SELECT `a`", "SELECT $$a$$", "SELECT 1--1; DROP TABLE a"])
def test_without_a_dialect_what_dialects_read_differently_is_unknown(text: str) -> None:
    """One's comment is another's statement."""
    assert collect_tags(read_sql(text, None)) == {"unknown"}


def test_each_statement_is_marked_and_none_reaches_a_log(caplog: pytest.LogCaptureFixture) -> None:
    """The parser would warn with the text of what it does not know."""
    text = "SELECT 1;\n DROP TABLE orders ; VACUUM secret_plans"
    assert [text[effect.start : effect.end] for effect in read_sql(text, "postgres")] == [
        "SELECT 1",
        "DROP TABLE orders",
        "VACUUM secret_plans",
    ]
    assert caplog.text == ""
