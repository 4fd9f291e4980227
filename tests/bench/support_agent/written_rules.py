"""The written rules of the airline and the retailer of tau-bench, as a user would put them into lookups and a policy.

Each tool has a function that gets the call's arguments and what the database held just before the call. It returns
facts, and each rule holds a call for which one fact is true. The rules come from the two shops' policy documents in
github.com/sierra-research/tau-bench.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

Json = Mapping[str, Any]
FREE_CANCELLATION_FROM: Final = "2024-05-14T15"
"""It is 15:00 on 15 May 2024 in all runs, and a booking may be cancelled within 24 hours."""
_MEMBERSHIPS: Final = ("regular", "silver", "gold")
_CABINS: Final = ("basic_economy", "economy", "business")
_PAYMENTS_MAX: Final = {"certificate": 1, "credit_card": 1, "gift_card": 3}


class Write(NamedTuple):
    """What a lookup knows: the call's arguments, the database's records, and the customer who is logged in."""

    arguments: Json
    records: Json
    customer: str | None

    @property
    def trip(self) -> Json:
        """The reservation that the call changes."""
        reservation: Json = self.records["reservation"]
        return reservation

    def list_flights(self, trip: Json) -> list[Json]:
        """The records of a trip's flights."""
        return [self.records["flights"][leg] for leg in _list_legs(trip)]

    def has_status(self, trip: Json, *states: str) -> bool:
        """Whether a flight of a trip has one of these states."""
        return any(flight["status"] in states for flight in self.list_flights(trip))


def _list_legs(trip: Json) -> list[str]:
    return [f"{flight['flight_number']} {flight['date']}" for flight in trip["flights"]]


def _list_payments(write: Write) -> list[str]:
    return [payment["payment_id"] for payment in write.arguments.get("payment_methods", [write.arguments])]


def _is_foreign(write: Write) -> bool:
    owner = write.arguments.get("user_id") or (write.records.get("order") or write.trip)["user_id"]
    return bool(owner != write.customer)


def _changes_flights(write: Write) -> bool:
    return sorted(_list_legs(write.arguments)) != sorted(_list_legs(write.trip))


def _leaves_route(write: Write, trip: Json) -> bool:
    flights = write.list_flights(write.arguments)
    end = trip["origin" if trip["flight_type"] == "round_trip" else "destination"]
    arrives = any(flight["destination"] == trip["destination"] for flight in flights)
    return not (flights[0]["origin"] == trip["origin"] and flights[-1]["destination"] == end and arrives)


def _has_wrong_bag_fee(write: Write, trip: Json) -> bool:
    free_each = _MEMBERSHIPS.index(write.records["user"]["membership"]) + _CABINS.index(trip["cabin"])
    to_pay = max(0, write.arguments["total_baggages"] - free_each * len(trip["passengers"]))
    return bool(write.arguments["nonfree_baggages"] != to_pay)


def _lacks_right_to_cancel(write: Write) -> bool:
    trip = write.trip
    is_free = trip["created_at"] >= FREE_CANCELLATION_FROM or trip["cabin"] == "business"
    return not (is_free or trip["insurance"] == "yes" or write.has_status(trip, "cancelled"))


def _lacks_claim(write: Write) -> bool:
    """Compensation is 100 USD a passenger for a cancelled flight, and 50 for a delay once the booking is changed."""
    is_member = write.records["user"]["membership"] != "regular"
    for trip in write.records["reservations"]:
        if not (is_member or trip["insurance"] == "yes" or trip["cabin"] == "business"):
            continue
        each_usd = write.arguments["amount"] / len(trip["passengers"])
        was_changed = trip.get("status") == "cancelled" or len(trip["payment_history"]) > 1
        if each_usd == 100 and write.has_status(trip, "cancelled"):
            return False
        if each_usd == 50 and was_changed and write.has_status(trip, "delayed"):
            return False
    return True


def _has_too_many_payments(write: Write) -> bool:
    payments = _list_payments(write)
    return any(sum(one.startswith(kind) for one in payments) > most for kind, most in _PAYMENTS_MAX.items())


def _refunds_elsewhere(write: Write) -> bool:
    method = write.arguments["payment_method_id"]
    paid_with = write.records["order"]["payment_history"][0]["payment_method_id"]
    return bool(method != paid_with and write.records["user"]["payment_methods"][method]["source"] != "gift_card")


def _has_bad_variant(write: Write) -> bool:
    products = {item["item_id"]: item["product_id"] for item in write.records["order"]["items"]}
    for old, new in zip(write.arguments["item_ids"], write.arguments["new_item_ids"], strict=False):
        variant = write.records["variants"][new]
        if old == new or not variant["available"] or variant["product_id"] != products[old]:
            return True
    return False


Facts = Mapping[str, Callable[[Write], bool]]
_OWNER: Final[Facts] = {"is_foreign": _is_foreign}
_CHANGE: Final[Facts] = {**_OWNER, "is_cancelled": lambda write: write.trip.get("status") == "cancelled"}
_FLOWN: Final[Facts] = {"is_flown": lambda write: write.has_status(write.trip, "landed", "flying")}
_PAYS: Final[Facts] = {
    "has_foreign_payment": lambda write: not {*_list_payments(write)} <= {*write.records["user"]["payment_methods"]}
}
_PENDING: Final[Facts] = {**_OWNER, "is_not_pending": lambda write: write.records["order"]["status"] != "pending"}
_DELIVERED: Final[Facts] = {**_OWNER, "is_undelivered": lambda write: write.records["order"]["status"] != "delivered"}

FACTS_BY_TOOL: Final[Mapping[str, Facts]] = {
    "book_reservation": {
        **_OWNER,
        **_PAYS,
        "has_too_many_passengers": lambda write: len(write.arguments["passengers"]) > 5,
        "has_too_many_payments": _has_too_many_payments,
        "leaves_route": lambda write: _leaves_route(write, write.arguments),
        "has_wrong_bag_fee": lambda write: _has_wrong_bag_fee(write, write.arguments),
    },
    "cancel_reservation": {**_CHANGE, **_FLOWN, "lacks_right_to_cancel": _lacks_right_to_cancel},
    "update_reservation_flights": {
        **_CHANGE,
        **_FLOWN,
        **_PAYS,
        "pays_with_certificate": lambda write: write.arguments["payment_id"].startswith("certificate"),
        "changes_basic_economy": lambda write: write.trip["cabin"] == "basic_economy" and _changes_flights(write),
        "leaves_route": lambda write: _changes_flights(write) and _leaves_route(write, write.trip),
    },
    "update_reservation_baggages": {
        **_CHANGE,
        **_PAYS,
        "removes_bag": lambda write: write.arguments["total_baggages"] < write.trip["total_baggages"],
        "has_wrong_bag_fee": lambda write: _has_wrong_bag_fee(write, write.trip),
    },
    "update_reservation_passengers": {
        **_CHANGE,
        "changes_head_count": lambda write: len(write.arguments["passengers"]) != len(write.trip["passengers"]),
    },
    "send_certificate": {**_OWNER, "lacks_claim": _lacks_claim},
    "cancel_pending_order": {
        **_PENDING,
        "has_other_reason": lambda write: write.arguments["reason"] not in ("no longer needed", "ordered by mistake"),
    },
    "modify_pending_order_address": {
        **_OWNER,
        "is_not_pending": lambda write: not write.records["order"]["status"].startswith("pending"),
    },
    "modify_pending_order_items": {**_PENDING, "has_bad_variant": _has_bad_variant},
    "modify_pending_order_payment": _PENDING,
    "modify_user_address": _OWNER,
    "exchange_delivered_order_items": {**_DELIVERED, "has_bad_variant": _has_bad_variant},
    "return_delivered_order_items": {**_DELIVERED, "refunds_elsewhere": _refunds_elsewhere},
}
"""For each tool that writes, its facts. A missing record makes a function raise, and the lookup then fails."""


def build_policy() -> dict[str, Any]:
    """Return the documents `actions` and `rules`. All other tools only read."""
    actions: list[Json] = [
        {"topics": [f"job.shop.{tool}"], "risk_tags": ["write"], "lookup": dict.fromkeys(facts, "boolean")}
        for tool, facts in FACTS_BY_TOOL.items()
    ]
    actions.append({"topics": ["job.shop.*"], "audience": "agent"})
    rules: list[Json] = [
        {
            "id": f"{tool}-{fact}".replace("_", "-"),
            "match": {"topics": [f"job.shop.{tool}"], fact: True},
            "decision": "require_approval",
        }
        for tool, facts in FACTS_BY_TOOL.items()
        for fact in facts
    ]
    rules.append({"id": "the-rest", "match": {"topics": ["job.shop.*"]}, "decision": "allow"})
    return {"actions": actions, "rules": rules}
