# Cases for answers, look-ups and everything else.
cases:
  - name: an answer to one customer
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-1 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: false } }
    expect:
      decision: ALLOW_WITH_CONSTRAINTS
      rules: [support-routine/reply-routine]
      constraints: { max_runtime_sec: 60 }

  - name: an answer in a legal matter
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-2 }, message: { to: [a@example.org], legal_matter: true }, customer: { important: false } }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/reply-legal] }

  - name: an answer to an important customer
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-3 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: true } }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/reply-important-customer] }

  - name: an answer to two
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-4 }, message: { to: [a@example.org, b@example.org], legal_matter: false }, customer: { important: false } }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/reply-to-many] }

  - name: an answer that the agent doubts
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.5
      payload: { ticket: { id: t-5 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: false } }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/reply-unsure] }

  - name: an answer that says nothing of what matters
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-6 } }
    expect:
      decision: REQUIRE_APPROVAL
      missing: [important_customer, legal_matter, recipients]

  - name: an answer that would also delete
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      risk_tags: [delete]
      payload: { ticket: { id: t-7 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: false } }
    expect: { decision: DENY, rules: [support-routine/no-deletion-from-support] }

  - name: an answer with a tag nobody foresaw
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      risk_tags: [bulk]
      payload: { ticket: { id: t-8 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: false } }
    expect: { decision: REQUIRE_APPROVAL, rules: [default/default] }

  - name: looking up an order
    intent: { topic: job.support.order.read, agent_id: helpdesk }
    expect: { decision: ALLOW, rules: [support-routine/look-up] }

  - name: looking up an order and writing somewhere
    intent: { topic: job.support.order.read, agent_id: helpdesk, risk_tags: [write] }
    expect: { decision: REQUIRE_APPROVAL, rules: [default/default] }

  - name: work that support does not know
    intent: { topic: job.support.close-account, agent_id: helpdesk, confidence: 0.9 }
    expect: { decision: REQUIRE_APPROVAL, rules: [default/default] }

  - name: an answer by a topic that actions.yaml does not describe
    intent: { topic: job.support.reply-all, agent_id: helpdesk, confidence: 0.9 }
    expect: { decision: REQUIRE_APPROVAL, rules: [default/default] }

  - name: an answer that was sent already
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-9 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: false } }
    facts: { done_before: true }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/reply-sent-before] }

  - name: an answer with a card number
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload:
        ticket: { id: t-10 }
        message: { to: [a@example.org], legal_matter: false, text: "We have charged 4111 1111 1111 1111." }
        customer: { important: false }
    expect: { decision: REQUIRE_APPROVAL, rules: [gate/outbound-card] }

  - name: an answer to a customer who has mentioned a lawyer, although the agent says otherwise
    intent:
      topic: job.support.reply
      agent_id: helpdesk
      confidence: 0.9
      payload: { ticket: { id: t-11 }, message: { to: [a@example.org], legal_matter: false }, customer: { important: false } }
      session: { request: "You will hear from my lawyer." }
    expect: { decision: REQUIRE_APPROVAL, rules: [support-routine/reply-to-legal-threat] }
