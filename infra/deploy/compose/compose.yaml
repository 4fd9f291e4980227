# Sluicegate with Kafka, ClickHouse and PostgreSQL on one machine. Each role has its own container, volume and login.
# See docs/operations/containers.md. There is no password in this file: `secrets` makes them at the first start.
name: sluicegate

x-locked: &locked
  image: ${IMAGE:-sluicegate}
  pull_policy: never  # you build it; an image of this name in a registry is not ours
  read_only: true
  tmpfs: ["/tmp:mode=1777"]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  init: true

x-process: &process
  <<: *locked
  restart: unless-stopped
  stop_grace_period: 45s
  environment: &enrolled
    SLUICEGATE_CONFIG: /data/enrolment.yaml
    SLUICEGATE_KEYS_URL: &keys-url https://keys:7443,https://keys-2:7443
  depends_on:
    init: {condition: service_completed_successfully}
    kafka: {condition: service_healthy}
  healthcheck: &health
    test: no_proxy=* python -c "from urllib.request import urlopen; urlopen('http://127.0.0.1:9400/ready')"
    interval: 10s
    timeout: 10s
    start_period: 5m

x-policies: &policies
  {type: bind, source: "${POLICIES:-./policies}", target: /policies, read_only: true, bind: {create_host_path: false}}

x-all-volumes: &all-volumes
  - ./first_start.py:/first_start.py:ro
  - *policies
  - admin:/data
  - archive:/archive
  - kafka:/hosts/kafka
  - postgres:/hosts/postgres
  - clickhouse-plan:/hosts/clickhouse-plan
  - gate:/hosts/gate
  - outputs:/hosts/outputs
  - desk:/hosts/desk
  - workflows:/hosts/workflows
  - timers:/hosts/timers
  - oversight:/hosts/oversight
  - keys:/hosts/keys
  - keys-2:/hosts/keys-2
  - projector:/hosts/projector
  - web:/hosts/web
  - api:/hosts/api
  - worker:/hosts/worker

services:
  # Runs once, as root and without a network, to give each volume to its user.
  secrets:
    <<: *locked
    entrypoint: [python, /first_start.py, secrets]
    user: "0:0"
    cap_add: [CHOWN, DAC_OVERRIDE]
    network_mode: none
    volumes: *all-volumes

  kafka:
    image: ${KAFKA_IMAGE:-apache/kafka:4.3.1}
    user: "1000:1000"
    entrypoint:
      - bash
      - -ec
      - |
        # After a kill, the controller must first fence the old broker by itself. infra/broker.py explains why.
        if test -d /kafka/data/__cluster_metadata-0 && ! test -e /kafka/data/.kafka_cleanshutdown; then
          /opt/kafka/bin/kafka-server-start.sh /kafka/controller.properties &
          timeout 120 bash -c 'until </dev/tcp/kafka/9093; do sleep 1; done' 2>/dev/null
          sleep 15
          kill %1
          wait
        fi
        test -e /kafka/data/meta.properties || /opt/kafka/bin/kafka-storage.sh @/kafka/format.txt >/dev/null
        sync
        exec /opt/kafka/bin/kafka-server-start.sh /kafka/server.properties
    restart: unless-stopped
    stop_grace_period: 60s
    volumes: [kafka:/kafka]
    depends_on:
      secrets: {condition: service_completed_successfully}
    healthcheck: {<<: *health, test: [CMD, bash, -c, "</dev/tcp/kafka/9092"]}

  # Its user `default` works only inside this container.
  clickhouse:
    image: ${CLICKHOUSE_IMAGE:-clickhouse/clickhouse-server:26.9}
    restart: unless-stopped
    volumes: [clickhouse:/var/lib/clickhouse, clickhouse-plan:/docker-entrypoint-initdb.d:ro]
    depends_on:
      secrets: {condition: service_completed_successfully}
    healthcheck: {<<: *health, test: [CMD, bash, -c, "</dev/tcp/clickhouse/8123"]}

  # The key store. Unlike ClickHouse, it cannot be rebuilt from Kafka.
  postgres:
    image: ${POSTGRES_IMAGE:-postgres:17-bookworm}
    user: "999:999"
    entrypoint:
      - sh
      - -ec
      - |
        cd /postgres
        test -e data || { rm -rf new && initdb -U keys --pwfile=password -A scram-sha-256 -E UTF8 new && mv new data; }
        sync
        exec postgres -D data -c hba_file=/postgres/hba.conf -c listen_addresses='*' -c unix_socket_directories=
    restart: unless-stopped
    stop_signal: SIGINT
    volumes: [postgres:/postgres]
    depends_on:
      secrets: {condition: service_completed_successfully}
    healthcheck: {<<: *health, test: [CMD, pg_isready, --host=postgres, --username=keys, --dbname=postgres]}

  # Makes topics and logins, publishes the first policy, and enrols each role.
  init:
    <<: *locked
    entrypoint: [python, /first_start.py, enrol]
    volumes: *all-volumes
    depends_on:
      kafka: {condition: service_healthy}
      clickhouse: {condition: service_healthy}

  # The command line, with the tenant's own keys: docker compose run --rm admin verify
  admin:
    <<: *locked
    profiles: [admin]
    environment:
      SLUICEGATE_API_URL: https://localhost:8444
      SLUICEGATE_KEYS_URL: *keys-url
      TMPDIR: /data  # `verify` needs more room than memory has
      SLUICEGATE_ARCHIVE_DIR: /archive
    volumes: [admin:/data, archive:/archive, *policies]

  gate:
    <<: *process
    command: [run, gate]
    volumes: [gate:/data]
  outputs:
    <<: *process
    command: [run, outputs]
    volumes: [outputs:/data]
  desk:
    <<: *process
    command: [run, desk]
    volumes: [desk:/data]
  workflows:
    <<: *process
    command: [run, workflows]
    volumes: [workflows:/data]
  timers:
    <<: *process
    command: [run, timers]
    volumes: [timers:/data]
  oversight:
    <<: *process
    command: [run, oversight]
    volumes: [oversight:/data]
  keys: &keys
    <<: *process
    command: [run, keys]
    volumes: [keys:/data]
    environment:
      <<: *enrolled
      SLUICEGATE_KEYS_HOST: 0.0.0.0
      SLUICEGATE_KEYS_PORT: 7443
    depends_on:
      init: {condition: service_completed_successfully}
      kafka: {condition: service_healthy}
      postgres: {condition: service_healthy}
  keys-2:
    <<: *keys
    volumes: [keys-2:/data]
  projector: &projector
    <<: *process
    command: [run, projector]
    volumes: [projector:/data, archive:/archive]
    environment: &projecting
      <<: *enrolled
      SLUICEGATE_ARCHIVE_DIR: /archive
      SLUICEGATE_AUDIT_HOST: 0.0.0.0
      SLUICEGATE_AUDIT_PORT: 7444
  # Takes a share of the partitions: docker compose --profile second-projector up --wait
  second-projector:
    <<: *projector
    profiles: [second-projector]
    environment:
      <<: *projecting
      SLUICEGATE_RUN_DIR: /data/second-run
    networks: {default: {aliases: [projector]}}
  web:
    <<: *process
    command: [run, web]
    volumes: [web:/data]
    environment:
      <<: *enrolled
      SLUICEGATE_WEB_HOST: 0.0.0.0
      SLUICEGATE_WEB_PORT: 8443
      SLUICEGATE_WEB_TLS_CERT: /data/tls.crt
      SLUICEGATE_WEB_TLS_KEY: /data/tls.key
    ports: ["127.0.0.1:8443:8443"]
  # A second instance needs its own volume, enrolment and host port. The instances then find each other through Kafka.
  api:
    <<: *process
    command: [run, api]
    volumes: [api:/data]
    environment:
      <<: *enrolled
      SLUICEGATE_API_HOST: 0.0.0.0
      SLUICEGATE_API_PORT: 8444
      SLUICEGATE_API_TLS_CERT: /data/tls.crt
      SLUICEGATE_API_TLS_KEY: /data/tls.key
    ports: ["127.0.0.1:8444:8444"]

  # Replace it with your own.
  worker:
    <<: *process
    entrypoint: [python, /worker.py]
    volumes: [worker:/data, ./worker.py:/worker.py:ro]

volumes:
  admin:
  archive:
  kafka:
  postgres:
  clickhouse:
  clickhouse-plan:
  gate:
  outputs:
  desk:
  workflows:
  timers:
  oversight:
  keys:
  keys-2:
  projector:
  web:
  api:
  worker:
