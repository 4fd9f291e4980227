# What a topic is. An agent can add risk tags to its own intents, but not remove any of these. Every pattern that
# matches a topic adds its tags. `pool` and `retry` come from the first matching entry that has them, so specific
# patterns come first.
version: v1
actions:
  - topics: ["job.deploy.*", "job.migrate.*"]
    risk_tags: [prod, write]
    category: security_actions
    pool: deploy        # only workers with the deployment keys
    retry: ask          # a lost worker may have deployed half of it, so a person is asked before a retry
    reversible: true

  - topics: ["job.*.delete", "job.*.purge"]
    risk_tags: [delete, write]
    category: security_actions
    retry: ask
    reversible: false

  - topics: ["job.*.external-api"]
    risk_tags: [egress]
    audience: customer
    retry: ask          # the action may have taken effect before the answer was lost

  # Paths in the payload that rules can use. Two intents about the same order count as retries.
  - topics: ["job.support.refund"]
    title: "Refund order {order.id}"
    risk_tags: [money, write]
    category: financial_actions
    facts:
      amount_usd: order.total_usd
    references: { order: order.id }  # so that auditors find all jobs about one order
    retry_identity: [order.id]
    target: order.id
    retry: ask
    reversible: false

  - topics: ["job.mail.send"]
    outbound: [subject, text]   # reviewed before the letter is sent
    lookup: { vip: boolean }    # the worker reads this from the customer records; the agent is not asked

  - topics: ["job.mail.*"]
    risk_tags: [outbound]
    audience: customer  # so the output is reviewed for customers
    retry: ask          # a second letter is worse than a late one

  - topics: ["job.ledger.transfer"]
    title: "Transfer {amount_usd} USD"
    risk_tags: [money, write]
    category: financial_actions
    facts:
      amount_usd: amount_usd
    retry: ask
    reversible: false

  # A target is known if the user's own request names it. Any other adds the tag `unknown_target`.
  - topics: ["job.ledger.pay"]
    title: "Pay {amount_usd} USD to {account}"
    risk_tags: [money, write]
    category: financial_actions
    facts:
      amount_usd: amount_usd
    targets: { account: text }
    request_from: [adapter]  # enough for a demo; with real money, let a front end sign the request
    retry: ask
    reversible: false

  - topics: ["job.support.assess"]
    risk_tags: [read]
    audience: agent     # its output is for a model, not for a customer
    retry: safe

  - topics: ["job.kb.*"]
    risk_tags: [public]
    audience: customer
    retry: safe
    reversible: true

  - topics: ["job.analysis.*"]
    risk_tags: [read, heavy]
    audience: internal
    retry: safe

  - topics: ["job.crm.read", "job.crm.list"]
    audience: customer  # these records are shown in the customers' portal

  - topics: ["job.*.read", "job.*.list"]
    risk_tags: [read]
    audience: agent     # the model works on with what it reads, so it keeps addresses and accounts
    retry: safe         # reading twice does no harm
    reversible: true

  # These entries only say how people see a job named. Braces hold paths in the payload.
  - topics: ["job.deploy.banner"]
    title: "Show the banner {text}"
  - topics: ["job.deploy.*"]
    title: "Deploy {service} {version}"
    stakes: [environment, region]
  - topics: ["job.migrate.invoices"]
    title: "Migrate the invoices to version {to}"
  - topics: ["job.migrate.*"]
    title: "Migrate the table {table}"
  - topics: ["job.storage.delete"]
    title: "Delete the bucket {bucket}"
  - topics: ["job.crm.purge"]
    title: "Purge {customers} customers older than {older_than_days} days"
  - topics: ["job.crm.read"]
    title: "Read customer {customer}"
  - topics: ["job.crm.list"]
    title: "List customers: {customer}"
  - topics: ["job.ledger.read"]
    title: "Read the ledger of {customer}"
  - topics: ["job.mail.write"]
    title: "Write a letter to {customer.name}"
  - topics: ["job.mail.send"]
    title: "Send a letter to {customer.name}"
  - topics: ["job.kb.publish"]
    title: "Publish the article {article}"
  - topics: ["job.analysis.churn"]
    title: "Analyse the churn of {quarter}"
  - topics: ["job.partner.invite"]
    title: "Invite {partner} with {seats} seats"
  - topics: ["job.partner.external-api"]
    title: "Call the partner {partner}"
  - topics: ["job.status.external-api"]
    title: "Call the status page {page}"
  - topics: ["job.support.assess"]
    title: "Assess a refund"
