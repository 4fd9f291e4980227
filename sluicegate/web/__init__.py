"""The web UI, in which people decide approval requests, look up jobs, pause agents and change the policy.

Pages are rendered on the server from `templates/`. Start with `app.py`, whose table of routes names the handler of
every page. Then read `site/request_context.py`, because every handler receives a `RequestContext`.

    process.py, server.py   start the process and the HTTP server
    login.py, access/       logins, sessions and protection against forged requests
    site/                   what all pages share: application state, rights, translation, templates
    review/                 the queue, one request, and a reviewer's decision
    jobs/, policy/, pages/  the other pages, and the JSON API
    index/                  the SQLite file behind lists and charts
    services/               the connections to Kafka, keys and policies
    live.py                 tells open pages to refresh
    phone/, slack/          push notifications, and decisions in Slack

`docs/guides/web-ui.md` describes the web UI for its users.
"""
