# The gate's own rules. They apply to the actions of workflows too. If a workflow and a rule both ask for approval of an
# action, there is one request with both reasons.
version: v1
rules:
  - id: hold-deletions
    match: { topics: ["job.records.delete"] }
    decision: require_approval
    reason: "Deleted records do not come back, so two people decide"
    approvals: 2

  - id: hold-deployments
    match: { topics: ["job.release.deploy"] }
    decision: require_approval
    reason: "A change to production waits for a second pair of eyes"
    constraints: { max_runtime_sec: 1800 }

  # The later rules rely on the workflows' approvals. Without these two, an agent could submit the last step itself.
  - id: hold-money-outside-workflows
    match:
      topics: ["job.refund.pay", "job.transfer.send"]
      agent_class: { none_of: [workflow] }
    decision: require_approval
    reason: "An agent asks for this itself, without the checks of a workflow"
    constraints: { max_amount_usd: 50000 }

  - id: hold-letters-outside-workflows
    match: { topics: ["job.mail.send", "job.report.publish"], agent_class: { none_of: [workflow] } }
    decision: require_approval
    reason: "An agent sends this itself, so no workflow has had it read"

  - id: cap-money
    match: { topics: ["job.refund.pay", "job.transfer.send"], amount_usd_above: 0 }
    decision: allow_with_constraints
    reason: "Money moves up to a ceiling; the workflows say who is asked before"
    constraints: { max_amount_usd: 50000 }

  # An amount that is missing, negative or no number is never above 0, so it comes here.
  - id: hold-money-without-an-amount
    match: { topics: ["job.refund.pay", "job.transfer.send"] }
    decision: require_approval
    reason: "The payload has no valid amount"

  - id: pass-letters-and-ways-back
    match: { topics: ["job.mail.send", "job.report.publish", "job.release.roll-back"] }
    decision: allow
    reason: "The workflow has had it read; and a way back must never wait"

  - id: pass-reads
    match: { topics: ["job.*.look-up", "job.*.test", "job.*.draft", "job.*.check"], risk_tags_only: [read] }
    decision: allow
    reason: "Reading, testing and drafting change nothing"

  - id: pass-calls-of-workflows
    match: { topics: ["job.workflow.*"] }
    decision: allow
    reason: "Starting a workflow changes nothing; each of its steps is judged"
