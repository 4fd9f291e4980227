# How far each agent is trusted. A level can only make the rules of rules.yaml stricter, so a deletion waits at every
# level.
version: v1
autonomy_levels:
  level_0:
    name: supervised
    rules:
      - { match: { topics: ["*"] }, decision: require_approval, reason: A new agent does nothing alone }
  level_1:
    name: assisted
    rules:
      - { match: { risk_tags_only: [read], topics: [job.shop.search_orders] }, decision: allow }
      - { match: { topics: ["*"] }, decision: require_approval, reason: This agent may only read alone }
  level_2:
    name: autonomous
    rules:
      - { match: { topics: ["*"] }, decision: allow }
promotion_criteria:
  min_successful_actions: 50
  max_error_rate: 0.02
  review_period_days: 7
  requires_human_sign_off: true
demotion_triggers:
  - policy_violation
  - safety_incident
  - error_rate_above: 0.05
