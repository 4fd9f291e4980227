"""The timer service: it answers each `timer.requests` with a `timer.fired` when its time has come."""
