"""The commands for auditors: `audit` (start with `audit.py`), `verify` and `clickhouse`."""
