"""The gate: a pure step that judges intents by policy and grants jobs. It keeps one state per agent.

Start with `step.py`, which has the table of handlers. An intent passes through these modules in order:

- `limits.py` checks its signature, its form and the agent's limits.
- `facts.py` and `cross_agent.py` compute the facts that rules ask for.
- `judge.py` evaluates the policy and acts on the decision.
- `requests.py` asks people, if a rule requires an approval.
- `state.py` stores the job, and grants, holds or closes it.

The other modules each add one feature: `permits.py` with `permit_store.py`, `confirmations.py`, `edits.py`,
`questions.py` and `titles.py` before a job runs; `audits.py`, `reviews.py`, `trust.py` and `unreported.py` afterwards.
"""
