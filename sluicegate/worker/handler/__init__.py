"""The sandbox of a handler: its own process, with limits on time, network and amounts."""
