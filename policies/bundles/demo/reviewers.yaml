# The people, their roles and their queues. A person without a public key cannot decide anything yet, because verdicts
# are signed. Every person needs their own key.
version: v1
people:
  - id: rosa
    name: "Rosa Lindqvist"
    roles: [approver, operator]
  - id: ken
    name: "Ken Adeyemi"
    roles: [approver]
  - id: mei
    name: "Mei Tanaka"
    roles: [approver, lead]

# These three are one team, so each reads all jobs. Without this line, people read only what they may decide.
read_all_roles: [approver]

# Requests that a queue does not decide in time move to the queue in `escalates_to`.
queues:
  ops-approvers:
    members: [rosa, ken, mei]
    escalates_to: leads
  security-approvers:
    members: [ken, mei]
    escalates_to: leads
  support-leads:
    members: [rosa, mei]
    escalates_to: leads
  leads:
    members: [rosa, mei]
