"""What a tenant needs in Kafka: as a value, as commands and Terraform, and compared with what Kafka allows."""
