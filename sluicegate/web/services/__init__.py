"""The parts of the web UI that talk to Kafka, read key files or start processes. `web/process.py` puts them together.

Each module has one task:

    index_feed.py            fills the index from Kafka
    publishing.py            publishes policies and signs them off
    reports.py, replay.py    compute reports on the log in a child process
    accounts.py              writes OIDC logins to the log
    presence.py              notices when the gate, the desk or Kafka is down
"""
