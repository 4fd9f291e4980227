"""A live view of a desk: open requests, claims and verdicts, read from the log."""
