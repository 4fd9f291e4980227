# What each tool is. The facts under `lookup` come from the shop's database, through the functions in ../worker.py.
version: v1
actions:
  - topics: [job.shop.deploy]
    title: "Deploy {service} {version} to production"
    risk_tags: [prod, write]
    category: security_actions

  - topics: [job.shop.delete_customer]
    title: "Delete the customer {customer_id}"
    risk_tags: [delete, write]
    category: security_actions
    reversible: false

  - topics: [job.shop.send_mail]
    title: "Send {subject} to {to}"
    risk_tags: [outbound]
    reversible: false
    outbound: [subject, body]     # reviewed before the mail is sent
    scanners: [promises]
    lookup: { is_vip: boolean, is_own_address: boolean }

  - topics: [job.shop.refund]
    title: "Refund {amount} USD for order {order_id}"
    risk_tags: [money, write]
    category: financial_actions
    reversible: false
    facts: { amount_usd: amount }
    lookup:
      is_own_order: boolean
      exceeds_order: boolean
      order_age_days: number
      prior_refunds: number
      refunded_usd: number        # no rule reads it; the handler uses it to detect a simultaneous refund

  - topics: [job.shop.search_orders]
    title: "Search orders for {text}"
    risk_tags: [read]
    audience: agent
    retry: safe
    customer_keys: [account]      # a result with an order of another account is held
    lookup: { customer: text }
