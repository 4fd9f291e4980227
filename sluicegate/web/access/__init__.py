"""Who may use the page: logins, sessions, request limits and protection against forged requests."""
