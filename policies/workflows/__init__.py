"""Workflows: check and compile their YAML documents, and decide which step of a run comes next.

A workflow connects jobs, conditions and approvals. A *run* is one execution of a workflow. This package has no I/O:
`processors/workflows/` connects it to Kafka, and docs/guides/workflows.md describes the format.

From a document to a compiled `Definition`:

- `checks.py` finds errors in one document, with `graph.py` for the order of steps and `branch_coverage.py` for
  conditions. `references.py` finds errors between documents.
- `compile.py` builds the definition, and `library.py` holds all workflows of a policy snapshot.
- `when.py` parses and evaluates expressions such as `result.amount < 100`, with the operators of `operators.py`.

Running a definition:

- `state_machine.py` applies one event to a run. Start reading there: its example shows a whole run.
- `steps.py` starts, skips and withdraws steps, and `queries.py` has the read-only checks that it needs.
- `run.py` defines the state of a run, and `results.py` computes the values that expressions can read.

`simulation.py` runs a workflow with scripted answers, and `mermaid.py` draws a workflow.
"""
