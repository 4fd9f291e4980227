actions:
  - topics: ["job.refund.*"]
    risk_tags: [money]
    run_by: agent   # without this line a worker runs them, and the agent needs no credentials
  - topics: ["job.refund.pay"]
    title: "Refund {amount} for order {order}"   # what people see; braces hold paths in the payload
