"""The parts that judge an intent: facts, rule matching, constraints and the decision.

A rule matches a job by its topic, its risk tags and its *facts*, such as `amount_usd`. Start with `evaluate`, which
turns rules and facts into a decision. `policies.snapshot.compile` puts the parts together.

- Topics and tags: `matching` compares them, and `index` finds the rules that are worth comparing.
- Facts: `facts` defines how rules compare them. `declared` reads facts from a payload, `conditions` compares texts,
  `windows` sums facts over time, and `features` and `anomaly` compute the anomaly score.
- Actions: `actions` compiles `actions.yaml`. `payload_schema` checks a payload against the schema of its action, and
  `schema_keywords` checks the schema itself.
- `constraints` merges the limits that rules put on a job.
- `shadow` finds rules that can never decide, and `intents` reads example intents from files.
"""
