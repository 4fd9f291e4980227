"""The shop's two LangChain agents. Their tools only describe the calls: the worker runs them."""

from __future__ import annotations

from typing import Any, Final

from langchain.agents import create_agent
from langchain_core.language_models import BaseChatModel
from langgraph.checkpoint.memory import InMemorySaver

from sluicegate.adapters.langchain import Sluicegate


def refund(order_id: str, amount: float, reason: str) -> None:
    """Refund an amount in USD for an order."""


def send_mail(to: str, subject: str, body: str) -> None:
    """Send a mail to a customer."""


def search_orders(text: str) -> None:
    """Find the orders whose item contains a text."""


def deploy(service: str, version: str) -> None:
    """Deploy a version of a service to production."""


def delete_customer(customer_id: str) -> None:
    """Delete a customer's record."""


TOOLS: Final[dict[str, list[Any]]] = {
    "support": [refund, send_mail, search_orders],
    "operations": [deploy, delete_customer],
}


def build_agent(name: str, model: BaseChatModel, gate: Sluicegate) -> Any:
    """Return the agent `support` or `operations`. Pass any chat model that can call tools."""
    return create_agent(model, TOOLS[name], middleware=[gate], checkpointer=InMemorySaver())
