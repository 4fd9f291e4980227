"""The web UI as an app on a device. `settings.py` has the settings and installation; `push.py` sends notifications."""
