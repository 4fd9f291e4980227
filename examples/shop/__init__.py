"""A shop with a support agent: LangChain, a worker, SQLite and a mail server. The README explains how to run it."""
