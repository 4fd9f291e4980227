# For `sluicegate up` with `metrics_port: 9400`, and one worker beside it.
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: sluicegate
    static_configs:
      - targets:
          - 127.0.0.1:9400  # worker
          - 127.0.0.1:9401  # gate
          - 127.0.0.1:9402  # outputs
          - 127.0.0.1:9403  # desk
          - 127.0.0.1:9404  # workflows
          - 127.0.0.1:9405  # timers
          - 127.0.0.1:9406  # oversight
          - 127.0.0.1:9407  # keys
          - 127.0.0.1:9408  # projector
          - 127.0.0.1:9409  # web
          - 127.0.0.1:9410  # api
          - 127.0.0.1:9411  # notify
          - 127.0.0.1:9412  # model
