# A letter to a customer. Letters to important customers are read by a person first, and by a lead if nobody does so
# within half an hour.
name: answer-customer
trigger: mail.received
steps:
  draft: { type: action, topic: job.mail.draft, timeout_sec: 120 }
  customer: { type: action, topic: job.customer.look-up, input: { id: trigger.customer } }

  # `result` could mean two steps here, so the steps are named.
  important:
    type: condition
    depends_on: [draft, customer]
    branches:
      careful: { when: "steps.customer.result.vip OR 'lawyer' in trigger.text", next: read }
      routine: { next: send }
  read:
    type: approval
    reason: "An important customer, or one who mentions a lawyer"
    timeout_sec: 1800
    on_timeout: escalate      # to the next queue, for the same time again
  send:
    type: action
    topic: job.mail.send
    depends_on: [important]
    input: { to: trigger.customer, text: steps.draft.result.text }
