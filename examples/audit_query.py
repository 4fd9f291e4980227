"""Audit queries: ask in SQL who allowed what, and read everything about one job.

`.venv/bin/python examples/audit_query.py` uses your `sluicegate up`, or starts a temporary one.
"""

from local import use_sluicegate

from sluicegate import Agent
from sluicegate.clients.auditor import Auditor

DECISIONS = "SELECT decision, count() AS jobs FROM jobs GROUP BY decision ORDER BY decision"
UNGRANTED = "SELECT job_id, worker_id FROM executions_without_grant"


def main() -> None:
    """Submit two jobs, then ask ClickHouse about them."""
    with use_sluicegate() as settings, Agent(settings, "researcher") as agent:
        jobs = [agent.submit(topic, {"customer": "c-1"}) for topic in ("job.crm.read", "job.crm.delete")]
        for job in jobs:
            job.decision()
        auditor = Auditor(settings)
        auditor.coverage(wait_sec=30)  # wait until ClickHouse has everything that is in the log now
        for row in auditor.query(DECISIONS).dicts():
            print(f"{row['decision']}: {row['jobs']}")
        print("jobs that ran without a grant:", auditor.query(UNGRANTED).rows or "none")
        print(f"everything about {jobs[0].job_id}:")
        for row in auditor.timeline(jobs[0].job_id).dicts():
            print(f"  {row['timestamp']}  {row['type']}  {row['outcome']}  {row['reason']}")


if __name__ == "__main__":
    main()
