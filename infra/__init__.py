"""The infrastructure that Sluicegate runs on: Kafka with its topics and access rules, and the service processes.

Start with `embedded.py`, which starts Kafka and sets up a tenant in it.

- What a tenant needs in Kafka: `acls.py` and the package `plan`.
- Creating and checking those resources: `admin.py`, `quotas.py` and `retention.py`.
- The embedded Kafka: `broker.py`, with `java.py`, `jars.py`, `class_archive.py`, `properties.py` and `guard.py`.
- The processes of `sluicegate up`: `supervisor.py` and `forks.py`.
- The files for Docker Compose and Helm: the folder `deploy`.
"""
