# An intent, as `sluicegate policy explain` reads it: what an agent would submit.
job_id: refund-example
agent_id: helpdesk
topic: job.support.refund
confidence: 0.3
payload:
  order: { id: o-7102 }
  customer: { id: c-118 }
  refund: { amount_usd: 1400, note: "never arrived" }
# What the worker's lookup would answer.
lookup: { order_age_days: 45, prior_refunds: 5, exceeds_order: false }
