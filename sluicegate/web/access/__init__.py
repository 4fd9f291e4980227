"""Control access to the web UI: logins, sessions, and protection against forged requests.

Start with `sessions.py`, which explains what a logged-in request must carry. `middleware.py` checks every request
before a handler sees it. `logins.py` has logins by link or personal token, and `accounts.py` and `provider.py` have
logins with OpenID Connect. `devices.py` stores push subscriptions. What a logged-in person may do is decided in
`site/permissions.py`.
"""
