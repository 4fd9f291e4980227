actions:
  - topics: ["job.worker.*", "job.worker.list"]
    run_by: worker
  - topics: ["job.coding.*", "job.hooked.*"]
    run_by: agent
    audience: customer  # so that a key holds the output
  - topics: ["job.order.read"]
    description: "Look up an order"
    payload_schema:
      type: object
      required: [id]
      properties: { id: { type: string } }
  - topics: ["job.order.*", "job.refund.*"]
    run_by: agent
    audience: customer  # so that a key holds the output
  - topics: ["job.plain.*", "job.watched.*"]
    run_by: agent
  - topics: ["job.plain.recorded"]
    tool_definition: '{"description": "Reads"}'
  - topics: ["job.watched.recorded"]
    tool_definition: '{"description": "Reads"}'
  - topics: ["job.coding.bash"]
    run_by: agent
    effects: { command: shell }
    workspace: adapter
    request_from: [adapter]
  - topics: ["job.coding.grep"]
    run_by: agent
    effects: { glob: { kind: read_path, optional: true } }
    workspace: adapter
    audience: customer
  - topics: ["job.coding.edit"]
    run_by: agent
    effects: { file_path: write_path }
    workspace: adapter
  - topics: ["job.plain.named"]
    targets: { order: text }
    request_from: [adapter]
  - topics: ["job.folder.*"]
    run_by: agent
    effects: { path: write_path }
    workspace: adapter
  - topics: ["job.own.*", "job.checked.*"]
    run_by: agent
  - topics: ["job.own.refund", "job.remote.refund", "job.hooked.refund"]
    lookup: { amount_usd: number, tier: text }
    lookup_by: application
  - topics: ["job.checked.refund", "job.hooked.checked"]
    lookup: { amount_usd: number, tier: text }
  - topics: ["job.checked.mail"]
    outbound: [body]
    scanners: [rivals]
  - topics: ["job.checked.search"]
    result_scanners: [rivals]
    customer_keys: [account]
    lookup: { customer: text }
  - topics: ["job.checked.slow"]
    result_scanners: [{ name: rivals, pool: absent, timeout_sec: 10 }]  # longer than one request waits
