"""The web UI: people see open requests and decide them. It stores nothing itself."""
