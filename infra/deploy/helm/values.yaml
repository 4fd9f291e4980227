# See docs/operations/containers.md. Secrets are never values: the chart only names them.

# What you built from infra/deploy/Containerfile, with its tag or digest. Required.
image: ""
imagePullSecrets: []

# For every role, unless it says otherwise below.
defaults:
  replicas: 1
  # The Secret with the file of `sluicegate enrol` under the key `enrolment.yaml`. Default: RELEASE-ROLE.
  # Its other keys are files in /etc/sluicegate, too.
  secret: ""
  # Settings of docs/reference/settings.md, such as `commit_interval_ms: 20`. They win over the enrolment file.
  settings: {}
  # More variables, as Kubernetes writes them; for values from Secrets.
  env: []
  # Size of each pod's volume. Empty for a folder that goes with the pod.
  storage: ""
  storageClassName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # A worker gives its jobs 30 seconds to finish.
  terminationGracePeriodSeconds: 45
  serviceAccountName: ""
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # For keys, projector, web and api.
  serviceType: ClusterIP
  serviceAnnotations: {}
  # For web and api: a Secret of the type kubernetes.io/tls. The agent API needs one; default: RELEASE-api-tls.
  tlsSecret: ""

roles:
  gate: {replicas: 2, storage: 10Gi}
  outputs: {replicas: 2, storage: 10Gi}
  desk: {storage: 10Gi}
  workflows: {storage: 10Gi}
  timers: {}
  oversight: {}
  # The key store cannot be made again from Kafka. Back it up.
  # Name a Secret with a PostgreSQL DSN under the key `uri` as `databaseSecret`, and two replicas share that database.
  # Without it, there is one pod, and the key store is on its volume.
  keys: {storage: 1Gi, databaseSecret: ""}
  # Each day it archives what Kafka deletes by age; `verify` needs that. The archive grows with the jobs.
  # It is in /data/run/archive. Or name a claim of yours as `archiveClaim`, and mount that where `verify` runs, too.
  # Several replicas share the partitions. They need an `archiveClaim` with the access mode ReadWriteMany.
  projector: {storage: 10Gi}
  # Its index of jobs grows with the log, and stops when less than 64 MB are free. Watch this volume.
  web: {storage: 1Gi}
  # The pods share the partitions, and forward calls to each other on port 8444. Each indexes the jobs of the idempotency
  # window for its own share and, as a standby, for that of one other pod. Without a volume, a new pod reads them first.
  api: {replicas: 2, storage: 10Gi}
  # Put `notify.yaml` into its Secret, and set `replicas: 1`.
  notify: {replicas: 0, settings: {notify_file: /etc/sluicegate/notify.yaml}}
  # A model as first reviewer. It needs an image with the extra `model`, and its provider's API key in `env`.
  model: {replicas: 0}
  # Workers are your own programs:
  # worker-deploy: {image: example.com/deployer:1, command: [python, /app/worker.py]}

# A PodMonitor for the Prometheus operator.
podMonitor:
  enabled: false
  labels: {}
