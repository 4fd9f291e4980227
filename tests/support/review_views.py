"""Review a text under the shipped policy, in each view that agents get of it."""

from __future__ import annotations

import json
from typing import Any, Final

from sluicegate.policies.output.policy import OutputPolicy
from sluicegate.policies.output.review import review
from sluicegate.policies.snapshot.load import load_shipped_output_policy
from tests.bench.honest.sources import VIEWS

POLICY: Final = OutputPolicy(load_shipped_output_policy())
RANDOM: Final = "q7Lm2xVt9RkZ4bYw8sDfG3hJ6pQcV1aE5uZn"
HEX: Final = "3c9a71e04b8d2f65a0c7e19d48b3f276"
UUID: Final = "550e8400-e29b-41d4-a716-446655440000"
PASSWORDS: Final = ("Gr4nite-Harbor7", "lighthouse", "hunter42", "p@ss!W0rd#9", "9lives$4ever", RANDOM, f"+{RANDOM}=")


def leaves(document: Any, audience: Any = "agent") -> Any:
    """What is released at once."""
    result = review(json.dumps(document).encode(), topic="job.x", audience=audience, tenant=None, policy=POLICY)
    assert result.document is not None, result.reason
    return json.loads(result.document)


def leaking_views(text: str, secret: str) -> list[str]:
    """The views of a text in which the start or the end of the secret leaves."""
    released = {name: leaves(view(text)) for name, view in VIEWS.items()}
    return [f"{name}: {secret}" for name, rest in released.items() if secret[:5] in rest or secret[-5:] in rest]
