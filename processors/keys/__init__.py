"""The key service: it hands out encryption keys to those who may have them, and records that."""
