"""Deciding in Slack. `notify` posts the messages; this part of the web UI's process answers their buttons."""
