"""The web UI as an app on a device: settings, installation and push notifications."""
