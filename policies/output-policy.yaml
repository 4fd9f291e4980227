# What of a worker's output is returned, and to whom. This file applies to every bundle without its own
# output-policy.yaml. A copy in your policy folder replaces all of it; nothing is merged. docs/patterns/output-review.md
# explains the rules.

# The first rule that matches topic and audience applies. `audience` in actions.yaml says who reads the outputs of a
# topic: customer, internal or agent. The default is agent for a tool that the agent runs itself, else customer.
rules:
  # For customers: no internal data, no personal data, and no promises made by a machine.
  - id: customer
    match: { topics: ["*"], audience: [customer] }
    # A name is removed at any depth and in any spelling (`internalNotes`, `Internal-Notes`). A path, such as
    # `$.order.cost` or `order.lines.cost`, is removed only there, also inside lists.
    remove:
      - internal_notes
      - internal_note
      - internal_comments
      - internal_only
      - agent_notes
      - staff_notes
      - debug
      - debug_info
      - debug_trace
      - stack_trace
      - traceback
      - system_prompt
      - chain_of_thought
      - scratchpad
      - raw_prompt
    # allow: it stays. redact: the characters become [REDACTED]. remove: the field is removed. quarantine: the whole
    # output waits for a person. Classes of data that are not listed are redacted, classes of phrases are allowed.
    detect:
      credential: quarantine
      foreign_tenant: quarantine
      card: redact
      iban: redact
      ssn: redact
      email: redact
      phone: redact
      ip: redact
      promise: quarantine
      legal_threat: quarantine
      vip: quarantine

  # For a model, which works on with it: it keeps the addresses and accounts that its next call needs. It gets no keys,
  # no card or social security numbers and no data of other tenants. What it then sends is judged as an intent.
  - id: agent
    match: { topics: ["*"], audience: [agent] }
    remove: [system_prompt, chain_of_thought, scratchpad, raw_prompt]
    detect:
      credential: redact
      foreign_tenant: quarantine
      card: redact
      ssn: redact
      iban: allow
      email: allow
      phone: allow
      ip: allow
    # Review does not look at a picture or into a PDF. To hold an output with one for a person:
    # quarantine_types: ["application/pdf", "image/*"]

  # For colleagues: addresses are fine, but no keys and no payment data.
  - id: internal
    match: { topics: ["*"], audience: [internal] }
    detect:
      credential: redact
      foreign_tenant: quarantine
      card: redact
      iban: redact
      ssn: redact
      email: allow
      phone: allow
      ip: allow

# What applies when no rule matches. The three rules above match everything, so this is for policies with narrower
# rules. Without a default such an output is quarantined.
default:
  detect: { credential: quarantine, foreign_tenant: quarantine }

# An output beyond these limits is quarantined. A rule may have its own limits.
limits:
  bytes_max: 67108864 # 64 MiB, without pictures and other binary parts
  depth_max: 32 # including the innermost value; at most 64
  types: [object, array, string, number, boolean, "null"] # the type of the whole output

# Keys whose value is the name of a tenant. A tenant other than the job's is `foreign_tenant` (except in the default
# tenant, which has no name). If the identifiers of a tenant have a typical form, describe it with an RE2 pattern:
# `identifiers: { acme: ["ACME-[0-9]{6}"] }`.
tenants:
  keys: [tenant, tenant_id, tenant_name]

# The reasons shown for removed fields: by name or path in `remove`, and by class. The others are "Internal-only data in
# customer-facing output" for customers, and "Not for this audience" for everybody else.
reasons:
  debug: System internals exposed
  debug_info: System internals exposed
  debug_trace: System internals exposed
  stack_trace: System internals exposed
  traceback: System internals exposed
  system_prompt: System internals exposed
  chain_of_thought: System internals exposed
  scratchpad: System internals exposed
  raw_prompt: System internals exposed

# More phrases for the built-in classes, and classes of your own. Upper and lower case do not matter.
# phrases:
#   promise: ["you have my word"]
#   rival: ["acme corp"]

# Your own detectors: an id, a class, keywords of which one must occur, and an RE2 pattern.
# detectors:
#   - { id: staff-number, class: staff, keywords: ["EMP-"], pattern: "EMP-[0-9]{6}" }
