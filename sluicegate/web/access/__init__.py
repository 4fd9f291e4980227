"""Who may use the web UI: logins, sessions, request limits and protection against forged requests."""
