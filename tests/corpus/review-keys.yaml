# Keys: a hit in a key removes the field, since a key with other characters is another key; and the place says nothing
# that the key may not say.
cases:
  - name: a number as a key
    document: { people: { "536-22-8471": Ada, count: 1 } }
    decision: REDACT
    details: [['people["[REDACTED]"]', PII detected, removed]]
    leaves: { people: { count: 1 } }
  - name: the place shows nothing of such a key
    document: { "ssn 536-22-8471": Ada }
    decision: REDACT
    details: [['["[REDACTED]"]', PII detected, removed]]
    leaves: {}
  - name: key and value are one field
    document: { "536-22-8471": "219-09-4518" }
    decision: REDACT
    details: [['["[REDACTED]"]', PII detected, removed]]
    leaves: {}
  - name: what stands below such a key goes with it and is no detail of its own
    document: { "536-22-8471": { mail: ada@mail-example.org } }
    decision: REDACT
    details: [['["[REDACTED]"]', PII detected, removed]]
    leaves: {}
  - name: two such keys are two fields
    document: { by: { "536-22-8471": 1, "219-09-4518": 2 } }
    decision: REDACT
    details: [['by["[REDACTED]"]', PII detected, removed], ['by["[REDACTED]"]', PII detected, removed]]
    leaves: { by: {} }
  - name: a credential in a key holds the output
    document: { "AKIAQ4J7XW2MN5RTB3KD": true, x: 1 }
    decision: QUARANTINE
    details: [['["[REDACTED]"]', Credential detected, held]]
    released: { x: 1 }
  - name: what is below a removed key can still hold the output
    document: { "536-22-8471": { key: AKIAQ4J7XW2MN5RTB3KD } }
    decision: QUARANTINE
    details: [['["[REDACTED]"].key', Credential detected, held]]
    released: {}
  - name: a key with a dot is told from two keys
    document: { "a.b": { c: "536-22-8471" } }
    decision: REDACT
    details: [['["#1"].c', PII detected, replaced]]
    leaves: { "a.b": { c: "[REDACTED]" } }
  - name: an empty key
    document: { "": "536-22-8471" }
    decision: REDACT
    details: [['[""]', PII detected, replaced]]
    leaves: { "": "[REDACTED]" }
  - name: a key that looks like an index
    document: { a: { "0": "536-22-8471" } }
    decision: REDACT
    details: [[a.0, PII detected, replaced]]
    leaves: { a: { "0": "[REDACTED]" } }
  - name: a key called like the root
    document: { "$": "536-22-8471" }
    decision: REDACT
    details: [['["$"]', PII detected, replaced]]
    leaves: { "$": "[REDACTED]" }
  - name: a key in another script
    document: { имя: "536-22-8471" }
    decision: REDACT
    details: [['["#1"]', PII detected, replaced]]
    leaves: { имя: "[REDACTED]" }
