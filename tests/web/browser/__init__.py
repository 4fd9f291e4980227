"""The web UI in Chromium. A package, so that browser and `make play` end with its last test."""
