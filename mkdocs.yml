# The site that `make docs` builds with Zensical. scripts/collect_pages.py fills `docs_dir`.
site_name: Sluicegate
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false  # so that it can be read from a disk

nav:
  - Home:
      - Sluicegate: README.md
      - All pages: docs/README.md
  - Getting started:
      - Gate your own agent: docs/getting-started/first-agent.md
      - Tutorial: docs/getting-started/tutorial.md
      - Change a rule: docs/getting-started/first-rule.md
      - Protect your coding agents: docs/getting-started/setup.md
      - Gate an MCP server: docs/getting-started/existing-agent.md
  - Patterns:
      - Pre-execution approval: docs/patterns/approval.md
      - Exception-based escalation: docs/patterns/escalation.md
      - Graduated autonomy: docs/patterns/graduated-autonomy.md
      - Sampled audit: docs/patterns/sampled-audit.md
      - Output review: docs/patterns/output-review.md
  - Guides:
      - Write and publish policies: docs/guides/policies.md
      - Judge commands, SQL and recipients: docs/guides/commands-and-targets.md
      - Look up facts in your own records: docs/guides/lookups.md
      - Review a message before it is sent: docs/guides/outbound.md
      - Remember approvals with permits: docs/guides/permits.md
      - Keep an agent's users separate: docs/guides/end-users.md
      - Write a workflow: docs/guides/workflows.md
      - Write an agent on Kafka: docs/guides/agents.md
      - Write a worker: docs/guides/workers.md
      - Review requests: docs/guides/reviewing.md
      - Send each request to the right people: docs/guides/approvers.md
      - Hand work to another agent or a workflow: docs/guides/handing-on.md
      - See the whole case: docs/guides/request-trace.md
      - Control who reads a job's content: docs/guides/content-access.md
      - Use the web UI: docs/guides/web-ui.md
      - Build a reviewer service: docs/guides/reviewer-service.md
      - Measure your reviewers: docs/guides/probes.md
      - Let a model review first: docs/guides/model-reviewer.md
      - Audit the log: docs/guides/auditing.md
      - Check a proof: docs/guides/proofs.md
  - Integrations:
      - Choose an integration: docs/integrations/README.md
      - Python function: docs/integrations/python-function.md
      - LangChain and LangGraph: docs/integrations/langchain.md
      - OpenAI Agents SDK: docs/integrations/openai-agents.md
      - Pydantic AI: docs/integrations/pydantic-ai.md
      - MCP: docs/integrations/mcp.md
      - Coding agents: docs/integrations/coding-agents.md
      - Claude Code: docs/integrations/claude-code.md
      - Claude Code's sandbox: docs/integrations/claude-code-sandbox.md
      - Codex: docs/integrations/codex.md
      - Gemini CLI: docs/integrations/gemini.md
      - Copilot CLI: docs/integrations/copilot.md
      - opencode: docs/integrations/opencode.md
      - TypeScript: docs/integrations/typescript.md
      - Slack: docs/integrations/slack.md
      - Webhooks and mail: docs/integrations/webhooks.md
  - Operations:
      - Run Sluicegate: docs/operations/running.md
      - Troubleshooting: docs/operations/troubleshooting.md
      - Stop agents in an emergency: docs/operations/emergency-stop.md
      - Monitor Sluicegate: docs/operations/monitoring.md
      - Verify the log: docs/operations/verifying.md
      - Retention and erasure: docs/operations/retention-and-erasure.md
      - Keys and backups: docs/operations/keys.md
      - Log reviewers in: docs/operations/login.md
      - Use your own Kafka: docs/operations/kafka.md
      - Use a ClickHouse server: docs/operations/clickhouse.md
      - Give each role its own host: docs/operations/hosts.md
      - Deploy in containers: docs/operations/containers.md
      - Size a deployment: docs/operations/sizing.md
      - Keep agents from delaying each other: docs/operations/isolation.md
      - Survive broker and host failures: docs/operations/failures.md
      - Power loss and lost records: docs/operations/lost-records.md
      - Upgrade Sluicegate: docs/operations/upgrade.md
  - Reference:
      - Glossary: docs/reference/glossary.md
      - Commands: docs/reference/commands.md
      - Settings: docs/reference/settings.md
      - Policy keys: docs/reference/policy-keys.md
      - Rules: docs/reference/rules.md
      - How commands are judged: docs/reference/effects.md
      - Detectors: docs/reference/detectors.md
      - Python API: docs/reference/python-api.md
      - HTTP API for agents: docs/reference/agent-api.md
      - Retries, cancellations and edits: docs/reference/tool-calls.md
      - Kafka protocol: docs/reference/protocol.md
      - Events: docs/reference/events.md
      - Audit views: docs/reference/audit-views.md
      - Audit queries: docs/reference/audit-queries.md
      - Benchmarks: docs/reference/benchmarks.md
      - Limits: docs/reference/limits.md
      - Stability and platforms: docs/reference/stability.md
      - Changelog: CHANGELOG.md
  - Concepts:
      - Architecture: docs/concepts/architecture.md
      - The life cycle of a job: docs/concepts/job-lifecycle.md
      - Security: SECURITY.md
      - Design decisions: docs/concepts/decisions.md
      - Dependencies: docs/concepts/dependencies.md
      - Contributing: CONTRIBUTING.md

theme:
  font: false  # nothing is loaded from other hosts
  features: [content.code.copy, navigation.tabs]

markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The anchors that GitHub gives, so that a link works in both places.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            docstring_style: google
            heading_level: 3
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_attribute_values: false
            show_bases: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            filters: ["!^_"]
