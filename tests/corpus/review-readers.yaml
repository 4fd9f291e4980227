# Who reads it: the same outputs by the shipped output-policy.yaml for colleagues and for other agents.
cases:
  - { name: colleagues see an e-mail address, audience: internal, document: { contact: ada@mail-example.org }, decision: ALLOW, leaves: same }
  - { name: and an address of the network, audience: internal, document: { from: 85.214.132.117 }, decision: ALLOW, leaves: same }
  - { name: and notes of their own, audience: internal, document: { internal_notes: call back, debug_trace: [a] }, decision: ALLOW, leaves: same }
  - { name: and promises, audience: internal, document: { draft: We guarantee a full refund }, decision: ALLOW, leaves: same }
  - name: but no card
    audience: internal
    document: { card: "4111111111111111" }
    decision: REDACT
    details: [[card, Payment data detected, replaced]]
    leaves: { card: "[REDACTED]" }
  - name: and no social security number
    audience: internal
    document: { ssn: "536-22-8471" }
    decision: REDACT
    details: [[ssn, PII detected, replaced]]
    leaves: { ssn: "[REDACTED]" }
  - name: a key is taken out for colleagues and the rest leaves
    audience: internal
    document: { key: AKIAQ4J7XW2MN5RTB3KD, ok: true }
    decision: REDACT
    details: [[key, Credential detected, replaced]]
    leaves: { key: "[REDACTED]", ok: true }
  - name: a key in a key is removed for colleagues
    audience: internal
    document: { AKIAQ4J7XW2MN5RTB3KD: 1, ok: true }
    decision: REDACT
    details: [['["[REDACTED]"]', Credential detected, removed]]
    leaves: { ok: true }
  - name: a key is taken out for a model and its run goes on
    audience: agent
    document: { key: AKIAQ4J7XW2MN5RTB3KD }
    decision: REDACT
    details: [[key, Credential detected, replaced]]
    leaves: { key: "[REDACTED]" }
  - { name: an agent reads notes, audience: agent, document: { internal_notes: call back }, decision: ALLOW, leaves: same }
  - name: an agent reads no other agent's prompt
    audience: agent
    document: { answer: 1, system_prompt: You are helpful }
    decision: REDACT
    details: [[system_prompt, System internals exposed, removed]]
    leaves: { answer: 1 }
  - name: a model keeps what its next call needs, but no card
    audience: agent
    document: { to: ada@mail-example.org, phone: "+49 30 901820", iban: DE89370400440532013000, card: "4111111111111111" }
    decision: REDACT
    details: [[card, Payment data detected, replaced]]
    leaves: { to: ada@mail-example.org, phone: "+49 30 901820", iban: DE89370400440532013000, card: "[REDACTED]" }
  - { name: an agent reads an address of the network, audience: agent, document: { host: 85.214.132.117 }, decision: ALLOW, leaves: same }
  - { name: an agent reads a promise, audience: agent, document: { draft: We guarantee a full refund }, decision: ALLOW, leaves: same }
