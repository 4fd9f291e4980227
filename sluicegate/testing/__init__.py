"""Test your policies and handlers without Kafka, in milliseconds.

Example:
    from sluicegate.testing import Gate

    def test_small_refunds_are_paid():
        with Gate("policies/") as gate:

            @gate.handles("job.support.refund")
            def refund(call):
                return {"refunded_usd": call.payload["amount"]}

            job = gate.submit("job.support.refund", {"amount": 40}, agent="helper")
            assert job.decision == "ALLOW"
            assert job.result == {"refunded_usd": 40}

Start reading at `gate`, which has the public class. `job` has the objects that tests make assertions about. `tenant`
runs the real processors over a log in memory, and `worker` and `network` stand in for a worker and its proxy.
"""

from sluicegate.testing.gate import Gate, VerdictRefused
from sluicegate.testing.job import Job, Run

__all__ = ["Gate", "Job", "Run", "VerdictRefused"]
