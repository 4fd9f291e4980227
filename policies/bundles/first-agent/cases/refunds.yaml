cases:
  - name: a refund waits for a person
    intent: { topic: job.refund.pay, agent_id: my-agent, payload: { order: o-1, amount: 900 } }
    expect: { decision: REQUIRE_APPROVAL, rules: [rules/hold-refunds] }
