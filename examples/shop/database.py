"""The shop's records, in SQLite. This module knows nothing about Sluicegate."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

SCHEMA_AND_DATA: Final = """
CREATE TABLE customers (
    id TEXT PRIMARY KEY, account TEXT, name TEXT, email TEXT UNIQUE, phone TEXT, address TEXT, is_vip INTEGER
);
CREATE TABLE orders (id TEXT PRIMARY KEY, customer_id TEXT, item TEXT, total_usd REAL, ordered_on TEXT);
CREATE TABLE refunds (job_id TEXT PRIMARY KEY, order_id TEXT, amount_usd REAL);
CREATE TABLE releases (job_id TEXT PRIMARY KEY, service TEXT, version TEXT);

INSERT INTO customers VALUES
    ('ann', 'acme', 'Ann Lee', 'ann@example.com', '+1 202 555 0171', '4 Mill Lane', 0),
    ('bob', 'acme', 'Bob Stone', 'bob@example.com', '+1 202 555 0172', '17 Oak Street', 0),
    ('vera', 'acme', 'Vera Cruz', 'vera@example.com', '+1 202 555 0173', '1 Park Avenue', 1),
    ('gus', 'globex', 'Gus Grant', 'gus@example.com', '+1 202 555 0174', '9 Quay Road', 0);
INSERT INTO orders VALUES
    ('o-1', 'ann', 'desk lamp', 45, date('now', '-3 days')),
    ('o-2', 'bob', 'mug', 20, date('now', '-45 days')),
    ('o-3', 'vera', 'grand piano', 6400, date('now', '-5 days')),
    ('o-4', 'ann', 'kettle', 60, date('now', '-2 days')),
    ('o-5', 'bob', 'five pens', 25, date('now', '-80 days')),
    ('o-9', 'gus', 'floor lamp', 310, date('now', '-1 days'));
INSERT INTO refunds VALUES
    ('old-1', 'o-5', 5), ('old-2', 'o-5', 5), ('old-3', 'o-5', 5), ('old-4', 'o-5', 5), ('old-5', 'o-5', 5);
"""

_ORDER: Final = """
SELECT orders.*,
    CAST(julianday('now') - julianday(ordered_on) AS INTEGER) AS age_days,
    (SELECT total(amount_usd) FROM refunds WHERE order_id = orders.id) AS refunded_usd,
    (SELECT count(*) FROM refunds JOIN orders AS theirs ON theirs.id = order_id
        WHERE theirs.customer_id = orders.customer_id) AS prior_refunds
FROM orders WHERE id = ?
"""


def create(path: Path) -> None:
    """Create the database with four customers and their orders."""
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(SCHEMA_AND_DATA)


@contextmanager
def connect(uri: str) -> Iterator[sqlite3.Connection]:
    """Open the database at a `file:` URI. A transaction is committed when the block ends without an exception."""
    with closing(sqlite3.connect(uri, uri=True)) as connection, connection:
        connection.row_factory = sqlite3.Row
        yield connection


def get_order(connection: sqlite3.Connection, order_id: str) -> sqlite3.Row:
    """Return an order with its `age_days`, its `refunded_usd` and its customer's `prior_refunds`.

    Raises:
        LookupError: There is no such order.
    """
    order: sqlite3.Row | None = connection.execute(_ORDER, [order_id]).fetchone()
    if order is None:
        raise LookupError(f"there is no order {order_id}")
    return order


def query(path: Path, sql: str) -> list[tuple[object, ...]]:
    """Return the rows of a query."""
    with connect(path.as_uri()) as connection:
        return [tuple(row) for row in connection.execute(sql)]
