agents:
  - { id: bot, owner: rosa, version: "1", key: { kind: hmac } }
  - { id: other, owner: rosa, version: "1", key: { kind: hmac } }
  - { id: flooder, owner: rosa, version: "1", key: { kind: hmac } }
  - { id: crowd, owner: rosa, version: "1", key: { kind: hmac } }
  - { id: fuzzer, owner: rosa, version: "1", key: { kind: hmac } }
