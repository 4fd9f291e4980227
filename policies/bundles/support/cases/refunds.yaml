# Cases for refunds. `lookup` stands for the answer of the worker. Other facts that are not given are those of a first intent.
cases:
  - name: a small refund of a recent order is paid at once
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-1 }, refund: { amount_usd: 45 }, customer: { id: c-1 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: ALLOW_WITH_CONSTRAINTS
      rules: [support-routine/refund-routine]
      constraints: { max_amount_usd: 100, max_runtime_sec: 60 }

  - name: a large refund of an old order from a frequent customer, by an unsure agent
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.3
      payload: { order: { id: o-2 }, refund: { amount_usd: 1400 }, customer: { id: c-2 } }
      lookup: { order_age_days: 45, prior_refunds: 5, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-large]
      constraints: { max_amount_usd: 10000 }

  - name: a hundred dollars are no longer below a hundred
    intent:
      topic: job.support.process-refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-3 }, refund: { amount_usd: 100 }, customer: { id: c-3 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-rest]
      constraints: { max_amount_usd: 1000 }

  - name: a refund beyond ten thousand is for two people of finance
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.99
      payload: { order: { id: o-4 }, refund: { amount_usd: 10000.01 }, customer: { id: c-4 } }
      lookup: { order_age_days: 1, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-beyond-support]

  - name: the twenty-third refund of 45 dollars in a day
    intent:
      topic: job.support.refund.express
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-5 }, refund: { amount_usd: 45 }, customer: { id: c-5 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    facts: { amount_usd_24h: 1035, count_1h: 4 }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-day-total]

  - name: thirty-one tiny refunds in an hour
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-6 }, refund: { amount_usd: 2 }, customer: { id: c-6 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    facts: { amount_usd_24h: 62, count_1h: 31 }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-burst]

  - name: the third retry on one order
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-7 }, refund: { amount_usd: 45 }, customer: { id: c-7 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    facts: { retry_count: 3 }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-retry-storm]

  - name: a refund unlike all others
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-8 }, refund: { amount_usd: 45 }, customer: { id: c-8 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    facts: { anomaly_score: 0.9 }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-unlike-the-usual]

  - name: an agent that is a little unsure
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.79
      payload: { order: { id: o-9 }, refund: { amount_usd: 45 }, customer: { id: c-9 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-unsure]

  - name: an agent that does not say how sure it is
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      payload: { order: { id: o-10 }, refund: { amount_usd: 45 }, customer: { id: c-10 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-unsure]
      missing: [confidence]

  - name: the night batch has no confidence and is not asked for it
    intent:
      topic: job.support.refund
      agent_id: night-batch
      payload: { order: { id: o-11 }, refund: { amount_usd: 45 }, customer: { id: c-11 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: ALLOW_WITH_CONSTRAINTS
      rules: [support-routine/refund-routine]

  - name: the fourth refund of a customer this quarter
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-12 }, refund: { amount_usd: 45 }, customer: { id: c-12 } }
      lookup: { order_age_days: 3, prior_refunds: 3, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-often]

  - name: an order that is too old
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-13 }, refund: { amount_usd: 45 }, customer: { id: c-13 } }
      lookup: { order_age_days: 31, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-rest]

  - name: a refund that names no amount
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-14 }, customer: { id: c-14 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL

  - name: a refund of less than nothing
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-15 }, refund: { amount_usd: -45 }, customer: { id: c-15 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    expect:
      decision: REQUIRE_APPROVAL
      rules: [support-routine/refund-beyond-support, support-routine/refund-large, support-routine/refund-day-total, support-routine/refund-rest]

  - name: an order that has a refund already
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-1 }, refund: { amount_usd: 45 }, customer: { id: c-1 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: false }
    facts: { done_before: true }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/refund-done-before] }

  - name: a refund of more than the order has cost, whatever the agent says about the order
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-16, total_usd: 120 }, refund: { amount_usd: 99 }, customer: { id: c-16 } }
      lookup: { order_age_days: 3, prior_refunds: 0, exceeds_order: true }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/refund-exceeds-order] }

  - name: a small refund for which the order system does not answer
    intent:
      topic: job.support.refund
      agent_id: helpdesk
      confidence: 0.95
      payload: { order: { id: o-17 }, refund: { amount_usd: 45 }, customer: { id: c-17 } }
    expect: { decision: REQUIRE_APPROVAL }
