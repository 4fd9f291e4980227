"""Drive the web UI, in this process or in Chromium."""
