# The site that `make docs` builds with Zensical. scripts/collect_pages.py fills `docs_dir`.
site_name: Sluicegate
docs_dir: build/pages
site_dir: build/site
use_directory_urls: false  # so that it can be read from a disk

nav:
  - Home: README.md
  - Tutorial: docs/tutorial.md
  - How-to:
      - Write agents and workers: docs/agents.md
      - Judge commands, SQL and recipients: docs/calls.md
      - Be asked less: docs/permits.md
      - Write workflows: docs/workflows.md
      - Review requests: docs/review.md
      - Use the web UI: docs/web-ui.md
      - Audit: docs/audit.md
      - Check a proof or the log: docs/proofs.md
      - Run Sluicegate: docs/operate.md
      - Send notifications: docs/notify.md
      - Log people in: docs/login.md
      - Monitor: docs/monitor.md
      - Keep keys and backups: docs/keys.md
      - Use your own Kafka: docs/kafka.md
      - Use a ClickHouse server: docs/clickhouse.md
      - Give each role a host: docs/hosts.md
      - Deploy in containers: docs/deploy.md
      - Upgrade: docs/upgrade.md
      - Contribute: CONTRIBUTING.md
  - Reference:
      - Python API: docs/api.md
      - HTTP API: docs/agent-api.md
      - Protocol on Kafka: docs/protocol.md
      - Policies: docs/policies.md
      - What is stable: docs/stability.md
      - Limits: docs/limits.md
      - Figures: docs/figures.md
      - Changelog: CHANGELOG.md
  - Explanation:
      - Architecture: docs/architecture.md
      - Security: SECURITY.md
      - Failures: docs/failures.md
      - Decisions: docs/decisions.md
      - Dependencies: docs/dependencies.md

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
