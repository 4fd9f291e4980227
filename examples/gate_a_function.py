"""Gate a function: an agent asks for a refund, and the function runs only if policy allows it or a person approves.

`.venv/bin/python examples/gate_a_function.py` uses your `sluicegate up`, or starts a temporary one.
"""

from typing import Any

from local import use_sluicegate

from sluicegate import Agent, Call, Worker


def refund(call: Call) -> dict[str, Any]:
    """Pay a refund. `spend` raises before more is paid than the gate granted."""
    amount_usd = call.payload["order"]["total_usd"]
    call.budget("max_amount_usd").spend(amount_usd)
    return {"refunded_usd": amount_usd}


def main() -> None:
    """Ask for a small refund, which policy allows, and for a large one, which waits for a person."""
    with use_sluicegate() as settings, Agent(settings, "supporter") as agent:
        worker = Worker(settings)
        worker.handles("job.support.refund", spends=["max_amount_usd"])(refund)
        worker.start()
        for total_usd in (40, 400):
            order = {"id": f"order-{total_usd}", "total_usd": total_usd}
            job = agent.submit("job.support.refund", {"order": order}, confidence=0.9)
            # A job that waits for a person has no result yet; `job.handle` finds it again later, in any process.
            outcome = job.result(timeout_sec=10)
            print(f"{total_usd} USD: {job.state}", getattr(outcome, "value", ""))
        worker.stop()


if __name__ == "__main__":
    main()
