agents:
  - id: assistant
    owner: its-owner   # an owner never approves the jobs of their own agent
    version: "1"
    key: { kind: hmac }
