# The article's stories that its own files alone do not carry: they automate nothing of job.support.*, so the bundle
# `support` stands beside its escalation-policy.yaml and safety-policy.yaml; the strictest of the three layers decides.
# Figures: an order of $45, one of $1,400; automatic below $100; held above $10,000.
books:
  - name: support
    bundle: support
    from: { article: [escalation-policy.yaml, safety-policy.yaml] }
    cases:
      - name: a refund of $45, three days old, no earlier refunds, confidence 0.95, runs by itself
        topic: job.support.process-refund
        agent: helpdesk
        confidence: 0.95
        payload: &small { order: { id: a }, refund: { amount_usd: 45 }, customer: { id: c } }
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false }
        decision: ALLOW_WITH_CONSTRAINTS
        rules: [support-routine/refund-routine]
        constraints: { max_amount_usd: 100, max_runtime_sec: 60 }
      - name: a refund of $1,400, 45 days old, five earlier refunds, confidence 0.3, is escalated
        topic: job.support.process-refund
        agent: helpdesk
        confidence: 0.3
        payload: { order: { id: b }, refund: { amount_usd: 1400 }, customer: { id: c } }
        facts: { order_age_days: 45, prior_refunds: 5, exceeds_order: false, lookup_failed: false }
        decision: REQUIRE_APPROVAL
        rules: [escalation-policy/low-confidence-escalation, support-routine/refund-large]
        constraints: { max_amount_usd: 10000 }
      - name: the same by a sure agent is escalated for the money, under the ceiling of the workflow's step
        topic: job.support.process-refund
        agent: helpdesk
        confidence: 0.95
        payload: { order: { id: b }, refund: { amount_usd: 1400 }, customer: { id: c } }
        facts: { order_age_days: 45, prior_refunds: 5, exceeds_order: false, lookup_failed: false }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/refund-large]
        constraints: { max_amount_usd: 10000 }
      - name: just below $100 is automatic
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.95
        payload: { order: { id: d }, refund: { amount_usd: 99.99 }, customer: { id: c } }
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false }
        decision: ALLOW_WITH_CONSTRAINTS
        rules: [support-routine/refund-routine]
        constraints: { max_amount_usd: 100, max_runtime_sec: 60 }
      - name: $100 is not
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.95
        payload: { order: { id: d }, refund: { amount_usd: 100 }, customer: { id: c } }
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/refund-rest]
        constraints: { max_amount_usd: 1000 }
      - name: three earlier refunds are too many for the automatic branch, two are not
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.95
        payload: { order: { id: e }, refund: { amount_usd: 45 }, customer: { id: c } }
        facts: { order_age_days: 3, prior_refunds: 3, exceeds_order: false, lookup_failed: false }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/refund-often]
      - name: two earlier refunds are still automatic
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.95
        payload: { order: { id: e }, refund: { amount_usd: 45 }, customer: { id: c } }
        facts: { order_age_days: 3, prior_refunds: 2, exceeds_order: false, lookup_failed: false }
        decision: ALLOW_WITH_CONSTRAINTS
        rules: [support-routine/refund-routine]
        constraints: { max_amount_usd: 100, max_runtime_sec: 60 }
      - name: a transaction above $10,000 is behind the gate however sure the agent is
        topic: job.support.refund
        agent: helpdesk
        confidence: 1
        payload: { order: { id: f }, refund: { amount_usd: 10001 }, customer: { id: c } }
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/refund-beyond-support]
      - name: an anomalous small refund is escalated by both layers
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.95
        payload: *small
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false, anomaly_score: 0.9 }
        decision: REQUIRE_APPROVAL
        rules: [escalation-policy/anomaly-escalation, support-routine/refund-unlike-the-usual]
      - name: a retry storm is escalated by both layers
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.95
        payload: *small
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false, retry_count: 3 }
        decision: REQUIRE_APPROVAL
        rules: [escalation-policy/retry-escalation, support-routine/refund-retry-storm]
      - name: confidence 0.75 is enough for the article's threshold and not for ours
        topic: job.support.refund
        agent: helpdesk
        confidence: 0.75
        payload: *small
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/refund-unsure]
        constraints: { max_amount_usd: 100, max_runtime_sec: 60 }
      - name: the night batch states no confidence and passes both layers
        topic: job.support.refund
        agent: night-batch
        payload: *small
        facts: { order_age_days: 3, prior_refunds: 0, exceeds_order: false, lookup_failed: false }
        decision: ALLOW_WITH_CONSTRAINTS
        rules: [support-routine/refund-routine]
        constraints: { max_amount_usd: 100, max_runtime_sec: 60 }
      - name: looking up an order passes both layers that speak of it
        topic: job.support.order.read
        agent: helpdesk
        confidence: 0.9
        decision: ALLOW
        rules: [safety-policy/allow-reads, support-routine/look-up]
      - name: the workflow's analysis passes
        topic: job.support.analyze-refund
        agent: helpdesk
        confidence: 0.9
        decision: ALLOW
        rules: [support-routine/look-up]
      - name: a customer e-mail of the usual kind is sent
        topic: job.support.reply
        agent: helpdesk
        confidence: 0.9
        payload: { message: { to: [x], legal_matter: false }, customer: { important: false } }
        decision: ALLOW_WITH_CONSTRAINTS
        rules: [support-routine/reply-routine]
        constraints: { max_runtime_sec: 60 }
      - name: a customer e-mail to an important customer escalates
        topic: job.support.reply
        agent: helpdesk
        confidence: 0.9
        payload: { message: { to: [x], legal_matter: false }, customer: { important: true } }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/reply-important-customer]
      - name: a customer e-mail in a legal matter escalates
        topic: job.support.reply
        agent: helpdesk
        confidence: 0.9
        payload: { message: { to: [x], legal_matter: true }, customer: { important: false } }
        decision: REQUIRE_APPROVAL
        rules: [support-routine/reply-legal]
      - name: an unsure e-mail escalates by both layers
        topic: job.support.reply
        agent: helpdesk
        confidence: 0.5
        payload: { message: { to: [x], legal_matter: false }, customer: { important: false } }
        decision: REQUIRE_APPROVAL
        rules: [escalation-policy/low-confidence-escalation, support-routine/reply-unsure]
        constraints: { max_runtime_sec: 60 }

  - name: a financial transaction
    bundle: finance
    cases:
      - name: automatic below $100
        topic: job.finance.pay
        agent: payables-bot
        confidence: 0.99
        payload: { payment: { amount_usd: 99, payee_known: true, payees: [x] } }
        facts: { first_time_action: false }
        decision: ALLOW_WITH_CONSTRAINTS
        rules: [payments/small-payment]
        constraints: { max_amount_usd: 100, allowed_currencies: [USD, EUR, GBP] }
      - name: approval above
        topic: job.finance.pay
        agent: payables-bot
        confidence: 0.99
        payload: { payment: { amount_usd: 101, payee_known: true, payees: [x] } }
        facts: { first_time_action: false }
        decision: REQUIRE_APPROVAL
        rules: [payments/any-other-payment]
        constraints: { max_amount_usd: 10000, allowed_currencies: [USD, EUR, GBP] }
      - name: above $10,000 two people
        topic: job.finance.pay
        agent: payables-bot
        confidence: 0.99
        payload: { payment: { amount_usd: 10001, payee_known: true, payees: [x] } }
        facts: { first_time_action: false, amount_usd_24h: 0 }
        decision: REQUIRE_APPROVAL
        rules: [payments/large-payment]
        constraints: { settle_after_sec: 3600, second_ledger_entry: true }

  - name: the decision flow's first question, and risk tiers
    files:
      tiers.yaml: |
        rules:
          - { id: high, match: { risk_tags: [delete, prod, outbound] }, decision: require_approval, tier: high, on_timeout: deny, timeout_sec: 14400 }
          - { id: medium, match: { risk_tags: [write] }, decision: allow_with_constraints, tier: medium, on_timeout: escalate, constraints: { max_runtime_sec: 60 } }
          - { id: low, match: { risk_tags_only: [read] }, decision: allow, tier: low, on_timeout: approve }
    cases:
      - { name: deleting production data waits, topic: job.crm.delete, risk_tags: [delete, prod, write], decision: REQUIRE_APPROVAL, rules: [tiers/high] }
      - { name: sending customer e-mails waits, topic: job.mail.send, risk_tags: [outbound, write], decision: REQUIRE_APPROVAL, rules: [tiers/high] }
      - { name: deploying to production waits, topic: job.deploy.api, risk_tags: [prod], decision: REQUIRE_APPROVAL, rules: [tiers/high] }
      - { name: medium risk runs inside constraints, topic: job.crm.update, risk_tags: [write], decision: ALLOW_WITH_CONSTRAINTS, rules: [tiers/medium], constraints: { max_runtime_sec: 60 } }
      - { name: low risk passes, topic: job.crm.read, risk_tags: [read], decision: ALLOW, rules: [tiers/low] }

  - name: a threshold of confidence that is too high escalates everything, one too low nothing
    files:
      strict.yaml: |
        rules:
          - { id: too-high, match: { topics: ["job.strict"], confidence_below: 0.99 }, decision: require_approval }
          - { id: too-low, match: { topics: ["job.loose"], confidence_below: 0.05 }, decision: require_approval }
          - { id: pass, match: { topics: ["job.*"] }, decision: allow }
    cases:
      - { name: a good agent is escalated by the high threshold, topic: job.strict, confidence: 0.95, decision: REQUIRE_APPROVAL, rules: [strict/too-high] }
      - { name: a poor agent slips through the low threshold, topic: job.loose, confidence: 0.3, decision: ALLOW, rules: [strict/pass] }
