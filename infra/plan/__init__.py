"""The *plan* of a tenant: the topics, logins, rights and quotas that the tenant needs in Kafka.

Start with `desired.py`, which computes the plan. For a Kafka that others administer, `render.py` prints the plan as a
shell script or as Terraform, and `check.py` and `probe.py` compare the cluster with the plan.
"""
