"""The gate: a pure step that judges intents by policy and grants jobs. It keeps one state per agent.

`step.py` has the table of handlers, and `limits.py` checks an intent's signature, its form and its agent's limits.
`stages.py` then takes the job through four stages:

1. `read.py` turns the job's content into a `Reading`.
2. `judge.py` evaluates the policy, with the history in `facts.py` and the desk's answer in `cross_agent.py`.
3. `ask.py` uses the permits in `permits.py`, or asks somebody through `requests.py`.
4. `grant.py` issues the grant.

`state.py` stores the job in between. The other modules each add one feature: `confirmations.py` and `questions.py`
before a job runs; `audits.py`, `reviews.py`, `trust.py` and `unreported.py` afterwards.
"""
