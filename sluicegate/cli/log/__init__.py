"""The commands `tail`, `archive` and `dead-letters`, and in `since.py` the code with which reports read the log."""
