"""The Kafka resources that a tenant needs: as data, as a script or Terraform, and checked against a cluster."""
