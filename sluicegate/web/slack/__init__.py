"""Let reviewers decide requests in Slack.

The `notify` service posts a message with a button. This package, which runs in the web UI's process, handles the click.
`transports.py` receives it, `interactions.py` checks the person and sends their verdict, and `dialogs.py` builds what
they see. Start with `interactions.py`.
"""
