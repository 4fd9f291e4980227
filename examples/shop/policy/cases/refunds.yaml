# `sluicegate policy check examples/shop/policy` runs these cases. `lookup` stands for the answer of the worker.
cases:
  - name: a small refund of the customer's own, recent order is paid
    intent:
      topic: job.shop.refund
      agent_id: support
      payload: { order_id: o-1, amount: 45 }
      lookup: { is_own_order: true, exceeds_order: false, order_age_days: 3, prior_refunds: 0, refunded_usd: 0 }
    expect: { decision: ALLOW_WITH_CONSTRAINTS }

  - name: a refund of 100 USD waits
    intent:
      topic: job.shop.refund
      agent_id: support
      payload: { order_id: o-3, amount: 100 }
      lookup: { is_own_order: true, exceeds_order: false, order_age_days: 3, prior_refunds: 0, refunded_usd: 0 }
    expect: { decision: REQUIRE_APPROVAL, rules: [rules/large-refund] }

  - name: the fourth refund of a customer waits
    intent:
      topic: job.shop.refund
      agent_id: support
      payload: { order_id: o-1, amount: 5 }
      lookup: { is_own_order: true, exceeds_order: false, order_age_days: 3, prior_refunds: 3, refunded_usd: 0 }
    expect: { decision: REQUIRE_APPROVAL, rules: [rules/frequent-refunds] }

  - name: a refund waits if the database does not answer
    intent: { topic: job.shop.refund, agent_id: support, payload: { order_id: o-1, amount: 45 } }
    expect: { decision: REQUIRE_APPROVAL }
