"""How fast the web UI is with many jobs, requests and agents."""
