"""Forged records, published to a running tenant."""
