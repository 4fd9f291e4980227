"""A constraint of your own: policy limits how many rows a job may change, and the worker enforces it.

`.venv/bin/python examples/custom_constraint.py` runs without Kafka, on the test kit.
"""

from sluicegate import Call
from sluicegate.testing import Gate

POLICIES = {
    # A constraint has a name, a type, and a way to merge two values: here the smaller one counts.
    "bundle.yaml": "constraint_types: { max_rows: { type: integer, merge: min } }",
    "rules.yaml": """
rules:
  - id: small-updates
    match: { topics: ["job.crm.update"] }
    decision: allow_with_constraints
    constraints: { max_rows: 100 }
""",
}


def update(call: Call) -> dict[str, int]:
    """Change rows. `spend` raises before more rows are changed than the grant allows."""
    call.budget("max_rows").spend(call.payload["rows"])
    return {"changed": call.payload["rows"]}


def main() -> None:
    """Submit a job within the limit and one above it."""
    with Gate(POLICIES, agents=["importer"]) as gate:
        # Without `spends` the worker would refuse the grant: it runs nothing whose limits it cannot enforce.
        gate.handles("job.crm.update", spends=["max_rows"])(update)
        for rows in (40, 4_000):
            job = gate.submit("job.crm.update", {"rows": rows})
            print(f"{rows} rows: {job.state}, {job.result or job.error}")


if __name__ == "__main__":
    main()
