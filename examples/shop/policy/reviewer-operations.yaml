# The queue for each category of actions.yaml, for requests whose rule names none.
version: v1
approval_queue_policy:
  target_median_wait_sec: 900
  target_p95_wait_sec: 1800
routing:
  financial_actions: finance
  security_actions: security
  default: support
