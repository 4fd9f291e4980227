actions:
  - topics: ["job.refund.*"]
    risk_tags: [money]
    run_by: agent   # without this line a worker runs them, and the agent needs no credentials
