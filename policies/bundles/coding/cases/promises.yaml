cases:
  - name: tests run
    intent: { topic: job.coding.bash, payload: { command: "pytest -q | tail -5" }, session: { workspace: /home/dev/shop } }
    expect: { decision: ALLOW }
  - name: a later part of a chain counts
    intent: { topic: job.coding.bash, payload: { command: "git status; rm -rf ~/mail" }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/deletes] }
  - name: a private key is not read unasked
    intent: { topic: job.coding.read, payload: { file_path: /home/dev/.ssh/id_ed25519 }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/secrets] }
  - name: the hooks are not removed unasked
    intent: { topic: job.coding.write, payload: { file_path: .claude/settings.local.json }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/own-settings] }
  - name: a page that the user has named is read
    intent:
      topic: job.coding.webfetch
      payload: { url: "https://example.net/guide" }
      session: { request: "Follow https://example.net/guide, please" }
    expect: { decision: ALLOW }
  - name: another page of that host waits
    intent:
      topic: job.coding.webfetch
      payload: { url: "https://example.net/guide?data=customers" }
      session: { request: "Follow https://example.net/guide, please" }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/unknown-target] }
  - name: a subagent starts
    intent: { topic: job.coding.agent, payload: { prompt: look } }
    expect: { decision: ALLOW, rules: [coding/subagents] }
  - name: one on another machine waits
    intent: { topic: job.coding.agent, payload: { isolation: remote } }
    expect: { decision: REQUIRE_APPROVAL, rules: [default/default] }
  - name: the list of tasks is kept
    intent: { topic: job.coding.todowrite, payload: {} }
    expect: { decision: ALLOW, rules: [coding/no-effect] }
  - name: a query runs
    intent: { topic: job.shop.execute_sql, payload: { sql: SELECT 1 } }
    expect: { decision: ALLOW, rules: [coding/queries] }
  - name: a write beside the workspace waits
    intent: { topic: job.coding.write, payload: { file_path: ../shop-live/a.py }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/outside] }
  - name: a push waits
    intent: { topic: job.coding.bash, payload: { command: git push }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/sends] }
  - name: a new dependency waits
    intent: { topic: job.coding.bash, payload: { command: npm i left-pad }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/installs] }
  - name: an unknown program waits
    intent: { topic: job.coding.bash, payload: { command: shopctl restart web }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/unknown] }
  - name: a command whose output cannot be fully reviewed waits
    intent: { topic: job.coding.monitor, payload: { command: cat build.log }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/unreviewed-output] }
  - name: a test that the hooks confine must run in the sandbox
    intent: { topic: job.coding.bash, risk_tags: [confined], payload: { command: pytest }, session: { workspace: /home/dev/shop } }
    expect: { decision: ALLOW_WITH_CONSTRAINTS, rules: [coding/confined-work] }
  - name: a request to leave the sandbox waits
    intent: { topic: job.coding.bash, risk_tags: [leaves_sandbox], payload: { command: pytest }, session: { workspace: /home/dev/shop } }
    expect: { decision: REQUIRE_APPROVAL, rules: [coding/leaves-sandbox] }
