apiVersion: v2
name: sluicegate
description: One tenant of Sluicegate, on your own Kafka and ClickHouse
version: 0.5.0-dev.0
kubeVersion: ">=1.27.0-0"
annotations:
  licenses: Apache-2.0
