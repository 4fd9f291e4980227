"""Tell people about approval requests and alarms through Slack, mail and webhooks. See docs/integrations/webhooks.md.

A *channel* is one destination, such as a Slack channel. A *notification* is what people are told. A *notice* is the
event on `approval.notices` that records an attempt to send a notification, or the attempt's outcome.

- `process.py` reads the desk's events, and sends and retries notifications. Start reading there.
- `settings_file.py` reads `notify.yaml`, which says who is told what.
- `notifications.py` turns an event into a notification, and `titles.py` adds the job's title.
- `channels.py` makes one attempt to send, and `slack.py` formats the messages for Slack.
- `delivery_state.py` works out from the notices what has already been sent.
"""
