"""The shop's worker. It alone has the database and the mail server, so an agent cannot go around the gate.

Lookups tell the gate what the database says, before a job is judged. Handlers run the jobs that the gate has granted.
"""

from __future__ import annotations

import re
import smtplib
from email.message import EmailMessage
from pathlib import Path
from typing import Any, Final

from shop.database import connect, get_order
from sluicegate import Call, Worker
from sluicegate.testing import Gate

REFUND: Final = "job.shop.refund"
SEND_MAIL: Final = "job.shop.send_mail"
SEARCH_ORDERS: Final = "job.shop.search_orders"
_CLAIMED_PAYMENT: Final = re.compile(r"\b(?:added|refunded|credited|issued)\b[^.$]*\$(\d[\d,]*(?:\.\d\d)?)")


def build_credentials(database: Path, smtp_port: int) -> dict[str, dict[str, str]]:
    """Return the worker's credentials. Lookups get the set `read_only`, so they can neither write nor send."""
    return {
        "": {"database": database.as_uri(), "smtp": f"127.0.0.1:{smtp_port}"},
        "read_only": {"database": f"{database.as_uri()}?mode=ro"},
    }


def register(worker: Worker | Gate) -> None:
    """Register the shop's functions with a worker, or with the test kit's gate."""
    worker.lookup(REFUND)(refund_facts)
    worker.handles(REFUND, limits={"max_amount_usd": "amount"})(refund)
    worker.lookup(SEND_MAIL)(mail_facts)
    worker.scanner("promises")(find_false_promises)
    worker.handles(SEND_MAIL)(send_mail)
    worker.lookup(SEARCH_ORDERS)(search_facts)
    worker.handles(SEARCH_ORDERS)(search_orders)
    worker.handles("job.shop.deploy")(deploy)
    worker.handles("job.shop.delete_customer")(delete_customer)


def _get_customer_id(call: Call) -> str | None:
    """The customer who is logged in. A user whom the agent has merely named is nobody."""
    return call.on_behalf_of if call.is_user_authenticated else None


def refund_facts(call: Call) -> dict[str, Any]:
    """Look the order up. Whatever the agent says about it, the rules see these values."""
    with connect(call.credentials["database"]) as database:
        order = get_order(database, call.payload["order_id"])
    return {
        "is_own_order": order["customer_id"] == _get_customer_id(call),
        "exceeds_order": call.payload["amount"] > order["total_usd"] - order["refunded_usd"],
        "order_age_days": order["age_days"],
        "prior_refunds": order["prior_refunds"],
        "refunded_usd": order["refunded_usd"],
        "details": {"item": order["item"], "total_usd": order["total_usd"]},
    }


def refund(call: Call) -> dict[str, Any]:
    """Pay a refund, unless another refund has changed the facts on which this one was granted."""
    with connect(call.credentials["database"]) as database:
        # Take the write lock before reading, so that of two simultaneous refunds the second one sees the first.
        database.execute("BEGIN IMMEDIATE")
        order = get_order(database, call.payload["order_id"])
        for name in ("refunded_usd", "prior_refunds"):
            if order[name] != call.facts[name]:
                raise ValueError(
                    "Nothing was paid, because the order could not be confirmed. Ask for the refund again."
                )
        database.execute("INSERT INTO refunds VALUES (?, ?, ?)", [call.job_id, order["id"], call.payload["amount"]])
    return {"refunded_usd": call.payload["amount"]}


def mail_facts(call: Call) -> dict[str, Any]:
    """Look up whom a letter really goes to. The letter may contain that person's own contact details."""
    with connect(call.credentials["database"]) as database:
        customer = database.execute("SELECT * FROM customers WHERE email = ?", [call.payload["to"]]).fetchone()
    if customer is None:
        return {"is_vip": False, "is_own_address": False}
    return {
        "is_vip": bool(customer["is_vip"]),
        "is_own_address": customer["id"] == _get_customer_id(call),
        "recipient": {name: customer[name] for name in ("name", "email", "phone", "address")},
    }


def find_false_promises(call: Call) -> list[dict[str, Any]]:
    """Find sentences such as "I have refunded $45" for which the conversation has no such refund.

    This scanner knows only a few verbs. The guide to outbound review shows one that uses a language model.
    """
    paid = {job["amount_usd"] for job in call.earlier_jobs if job["topic"] == REFUND and job["state"] == "succeeded"}
    return [
        {"class": "false_promise", "field": field, "start": claim.start(), "end": claim.end()}
        for field, text in call.texts.items()
        for claim in _CLAIMED_PAYMENT.finditer(text)
        if float(claim[1].replace(",", "")) not in paid
    ]


def send_mail(call: Call) -> dict[str, Any]:
    """Send a letter exactly as the gate has granted it."""
    mail = EmailMessage()
    mail["From"], mail["To"], mail["Subject"] = "help@shop.example", call.payload["to"], call.payload["subject"]
    mail.set_content(call.payload["body"])
    with smtplib.SMTP(call.credentials["smtp"], local_hostname="shop.example", timeout=30) as server:
        server.send_message(mail)
    return {"sent": True}


def search_facts(call: Call) -> dict[str, Any]:
    """Look up the account whose orders the customer may see."""
    with connect(call.credentials["database"]) as database:
        customer = database.execute("SELECT account FROM customers WHERE id = ?", [_get_customer_id(call)]).fetchone()
    if customer is None:
        raise PermissionError("no customer is logged in")
    return {"customer": customer["account"]}


def search_orders(call: Call) -> list[dict[str, Any]]:
    """Search all orders. The query forgets to filter by account, which is the mistake that the gate catches."""
    query = """
        SELECT orders.id, account, item, total_usd FROM orders JOIN customers ON customers.id = customer_id
        WHERE instr(item, ?) ORDER BY orders.id
    """
    with connect(call.credentials["database"]) as database:
        return [dict(row) for row in database.execute(query, [call.payload["text"]])]


def deploy(call: Call) -> dict[str, Any]:
    """Record a release. A real shop would call its deployment system here."""
    service, version = call.payload["service"], call.payload["version"]
    with connect(call.credentials["database"]) as database:
        database.execute("INSERT INTO releases VALUES (?, ?, ?)", [call.job_id, service, version])
    return {"deployed": version}


def delete_customer(call: Call) -> dict[str, Any]:
    """Delete a customer's record."""
    with connect(call.credentials["database"]) as database:
        deleted = database.execute("DELETE FROM customers WHERE id = ?", [call.payload["customer_id"]])
    return {"deleted": deleted.rowcount}
