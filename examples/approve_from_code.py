"""Approve from code: a program reads the open approval requests, and approves or denies them as a reviewer.

`.venv/bin/python examples/approve_from_code.py` uses your `sluicegate up`, or starts a temporary one.
"""

from local import use_sluicegate

from sluicegate import Agent, Reviewer
from sluicegate.clients.jobs.outcomes import Handle

LOST_PARCELS = {"order-17"}
"""Data that your program has and the gate does not."""


def main() -> None:
    """Ask for two large refunds, then decide both."""
    with use_sluicegate() as settings, Agent(settings, "supporter") as agent, Reviewer(settings, "mei") as mei:
        for order_id in ("order-17", "order-18"):
            job = agent.submit("job.support.refund", {"order": {"id": order_id, "total_usd": 400}}, confidence=0.9)
            decision = job.decision()
            assert not isinstance(decision, Handle), "the gate did not answer in time"
            # Each request has the rules that hold the job, the facts, the payload and the agent's context.
            request = mei.show(decision.request_id or "")
            print(f"{order_id} waits in queue {request.queue}: {request.reason}")
            if order_id in LOST_PARCELS:
                answer = mei.approve(request.request_id, "the parcel was lost", constraints={"max_amount_usd": 300})
            else:
                answer = mei.deny(request.request_id, "the parcel was delivered")
            # The desk may refuse a verdict, for example from the agent's owner; `message` then says why.
            job.result(timeout_sec=5)
            print(f"  verdict {answer.status} {answer.message or ''}; the job is {job.state}")


if __name__ == "__main__":
    main()
