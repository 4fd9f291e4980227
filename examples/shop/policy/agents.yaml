version: v1
agents:
  - id: support        # talks to customers
    owner: olga
    version: "1"
    key: { kind: hmac }
    initial_level: { level: 2, reason: "Ran in observe mode for a month", signer: mei }
  - id: operations     # works for the shop's staff
    owner: olga
    version: "1"
    key: { kind: hmac }
    initial_level: { level: 2, reason: "Ran in observe mode for a month", signer: mei }
