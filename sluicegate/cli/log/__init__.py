"""Commands that read the event log: `tail`, `archive`, dead letters."""
