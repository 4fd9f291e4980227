# The site that `make docs` builds with Zensical. scripts/collect_pages.py fills `docs_dir`.
site_name: Sluicegate
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false  # so that it can be read from a disk

nav:
  - Home: README.md
  - Tutorial: docs/getting-started/tutorial.md
  - How-to:
      - Write agents and workers: docs/guides/agents.md
      - Judge commands, SQL and recipients: docs/guides/commands-and-targets.md
      - Be asked less: docs/guides/permits.md
      - Write workflows: docs/guides/workflows.md
      - Review requests: docs/guides/reviewing.md
      - Use the web UI: docs/guides/web-ui.md
      - Audit: docs/guides/auditing.md
      - Check a proof or the log: docs/guides/proofs.md
      - Run Sluicegate: docs/operations/running.md
      - Send notifications: docs/integrations/webhooks.md
      - Log people in: docs/operations/login.md
      - Monitor: docs/operations/monitoring.md
      - Keep keys and backups: docs/operations/keys.md
      - Use your own Kafka: docs/operations/kafka.md
      - Use a ClickHouse server: docs/operations/clickhouse.md
      - Give each role a host: docs/operations/hosts.md
      - Deploy in containers: docs/operations/containers.md
      - Upgrade: docs/operations/upgrade.md
      - Contribute: CONTRIBUTING.md
  - Reference:
      - Python API: docs/reference/python-api.md
      - HTTP API: docs/reference/agent-api.md
      - Protocol on Kafka: docs/reference/protocol.md
      - Policies: docs/guides/policies.md
      - What is stable: docs/reference/stability.md
      - Limits: docs/reference/limits.md
      - Figures: docs/reference/benchmarks.md
      - Changelog: CHANGELOG.md
  - Explanation:
      - Architecture: docs/concepts/architecture.md
      - Security: SECURITY.md
      - Failures: docs/operations/failures.md
      - Decisions: docs/concepts/decisions.md
      - Dependencies: docs/concepts/dependencies.md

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
