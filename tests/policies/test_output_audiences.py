"""An output that goes back to a model keeps what the next step needs; one for a customer stays strict."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

import pytest

from sluicegate.policies.drafting.rendering import render_server_action, render_targets
from sluicegate.policies.output.policy import parse_audience
from sluicegate.policies.output.review import review
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from tests.support.project_sources import ROOT

NEEDED: Final = {"to": "ada@mail-example.org", "iban": "DE89370400440532013000", "phone": "+49 30 901820"}


def kept(files: Mapping[str, str], topic: str) -> set[str]:
    """Review a record that includes a card number, and return the fields that are not redacted."""
    policy = compile_bundle(parse_bundle(files))
    content = json.dumps({**NEEDED, "card": "4111111111111111"}).encode()
    audience = parse_audience(policy.get_action(topic).audience)
    result = review(content, topic=topic, audience=audience, tenant=None, policy=policy.output_policy)
    return {name for name, value in json.loads(result.document or b"").items() if value != "[REDACTED]"}


@pytest.mark.parametrize(
    ("entry", "for_model"),
    [
        (render_server_action("mail"), True),
        ('- { topics: ["job.mail.*"], run_by: agent }', True),
        ('- { topics: ["job.mail.*"], run_by: agent, audience: customer }', False),
        ('- { topics: ["job.mail.*"], run_by: worker }', False),
    ],
)
def test_the_output_of_an_agents_own_tool_is_for_its_model(entry: str, for_model: bool) -> None:
    """Unless the action names another audience."""
    rules = 'rules: [{ id: all, match: { topics: ["*"] }, decision: allow }]'
    files = {"actions.yaml": f"actions:\n{entry}", "rules.yaml": rules, "targets.yaml": render_targets("mail")}
    assert kept(files, "job.mail.read") == (set(NEEDED) if for_model else set())


@pytest.mark.parametrize(
    ("bundle", "topic", "for_model"),
    [
        ("demo", "job.ledger.read", True),
        ("demo", "job.mail.write", False),
        ("finance", "job.finance.invoice.read", True),
        ("first-agent", "job.refund.read", True),
        ("graduated", "job.crm.search", True),
        ("observe", "job.crm.read", True),
        ("support", "job.support.read", True),
        ("support", "job.support.reply", False),
        ("workflows", "job.refund.look-up", True),
        ("workflows", "job.mail.send", False),
    ],
)
def test_bundles_read_for_a_model_and_write_for_customers(bundle: str, topic: str, for_model: bool) -> None:
    """The output of a lookup keeps the fields that the agent needs to act."""
    assert kept(read_folder(ROOT / "policies" / "bundles" / bundle), topic) == (set(NEEDED) if for_model else set())
