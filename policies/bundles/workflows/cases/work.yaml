# Cases for the rules: `sluicegate policy check policies/bundles/workflows`.
cases:
  - name: a deletion is for two people
    intent: { topic: job.records.delete, agent_id: helpdesk, confidence: 0.9 }
    expect: { decision: REQUIRE_APPROVAL, rules: [work/hold-deletions] }

  - name: a deployment waits, whether a workflow asks for it or an agent by itself
    intent: { topic: job.release.deploy, agent_id: release-bot, confidence: 0.9 }
    expect: { decision: REQUIRE_APPROVAL, rules: [work/hold-deployments], constraints: { max_runtime_sec: 1800 } }

  - name: money has a ceiling
    intent: { topic: job.transfer.send, agent_id: workflow/transfer, payload: { amount_usd: 100 } }
    expect: { decision: ALLOW_WITH_CONSTRAINTS, rules: [work/cap-money], constraints: { max_amount_usd: 50000 } }

  - name: an agent cannot skip the workflow
    intent: { topic: job.transfer.send, agent_id: release-bot, payload: { amount_usd: 49000 } }
    expect: { decision: REQUIRE_APPROVAL, rules: [work/hold-money-outside-workflows] }

  - name: nor can it send a letter unread
    intent: { topic: job.mail.send, agent_id: helpdesk }
    expect: { decision: REQUIRE_APPROVAL, rules: [work/hold-letters-outside-workflows] }

  - name: a negative amount waits
    intent: { topic: job.refund.pay, agent_id: workflow/refund, payload: { amount_usd: -5000000 } }
    expect: { decision: REQUIRE_APPROVAL, rules: [work/hold-money-without-an-amount] }

  - name: a way back never waits
    intent: { topic: job.release.roll-back, agent_id: release-bot, confidence: 0.9 }
    expect: { decision: ALLOW, rules: [work/pass-letters-and-ways-back] }

  - name: testing changes nothing
    intent: { topic: job.unit.test, agent_id: release-bot }
    expect: { decision: ALLOW, rules: [work/pass-reads] }

  - name: what no rule names waits
    intent: { topic: job.records.move, agent_id: helpdesk }
    expect: { decision: REQUIRE_APPROVAL, rules: [default/default] }

  - name: an agent may call a workflow as a tool
    intent: { topic: job.workflow.refund, agent_id: helpdesk }
    expect: { decision: ALLOW, rules: [work/pass-calls-of-workflows] }
