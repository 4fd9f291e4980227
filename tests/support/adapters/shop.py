"""A small shop whose tool each Python adapter gates."""

from __future__ import annotations

import secrets
from pkgutil import resolve_name
from typing import Any

import pytest

from tests.support.fixtures.api import ApiTenant

FUNCTION, LANGCHAIN, OPENAI, PYDANTIC = KINDS = (
    "tests.support.adapters.scripted_run:FunctionRun",
    "tests.support.adapters.scripted_langchain:LangChainRun",
    "tests.support.adapters.scripted_openai:OpenAIRun",
    "tests.support.adapters.scripted_pydantic:PydanticRun",
)


class Shop:
    """An order, and the amounts that its tool has paid."""

    def __init__(self) -> None:
        self.order = f"o-{secrets.token_hex(4)}"
        self.paid: list[int] = []

    def run(self, kind: str, topic: str = "job.refund.pay", says: Any = lambda: "paid", **options: Any) -> Any:
        def pay(order: str, amount: int) -> Any:
            """Pay."""
            self.paid.append(amount)
            return says()

        return resolve_name(kind)(topic, pay, {"order": self.order, "amount": 900}, **options)


@pytest.fixture
def shop(api_tenant: ApiTenant, monkeypatch: pytest.MonkeyPatch) -> Shop:
    for name, value in api_tenant.environment.items():
        monkeypatch.setenv(name, value)
    return Shop()
