# Which finished jobs people check afterwards.
version: v1
audit:
  sampling:
    rate: 0.10
    strategy: stratified
    weights:
      risk_tags: { money: 3.0, read: 0.5 }
  mandatory:
    - match: { amount_usd_above: 5000 }
  routing:
    financial_actions: finance
    default: support
