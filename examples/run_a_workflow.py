"""A workflow: look an order up, ask a person if it is large, then pay. Each step passes the gate like any other job.

`.venv/bin/python examples/run_a_workflow.py` runs without Kafka, on the test kit.
"""

from sluicegate.testing import Gate

POLICIES = {
    "rules.yaml": """
rules:
  # Only the workflow is allowed this. Otherwise an agent could submit the refund itself, and skip the approval.
  - { id: orders, match: { topics: ["job.orders.*"], agent: { one_of: [workflow/refund] } }, decision: allow }
""",
    "refund.yaml": """
name: refund
trigger: refund.wanted
steps:
  look: { type: action, topic: job.orders.read, input: { order: trigger.order } }
  size:
    type: condition
    depends_on: [look]
    branches:
      small: { when: "result.total_usd < 100", next: pay }
      large: { when: "result.total_usd >= 100", next: ask }
  ask: { type: approval, reason: the refund is 100 USD or more }
  pay: { type: action, topic: job.orders.refund, depends_on: [size], input: { order: trigger.order } }
""",
}
ORDERS = {"o-1": {"total_usd": 40}, "o-2": {"total_usd": 400}}


def main() -> None:
    """Start the workflow for a small order and for a large one."""
    with Gate(POLICIES, agents=["supporter"], reviewers=["mei"]) as gate:
        gate.handles("job.orders.read")(lambda call: ORDERS[call.payload["order"]])
        gate.handles("job.orders.refund")(lambda call: {"paid": call.payload["order"]})
        for order in ORDERS:
            run = gate.start("refund.wanted", {"order": order})
            if run.request is not None:
                print(f"{order} waits for a person: {run.request.reason}")
                gate.approve(run, by="mei", reason="the parcel was lost")
            print(f"{order}: {run.outcome}, {', '.join(run.steps)}")


if __name__ == "__main__":
    main()
