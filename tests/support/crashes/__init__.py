"""Tenants under load whose processes and brokers are killed, and the checks of their logs afterwards."""
