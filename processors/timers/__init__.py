"""The timer service. Pure steps have no clock, so they ask this service to wake them at a given time.

A step writes a `TimerRequest`, and receives a `TimerFired` when the time has come. Start with `schedule.py`, which
keeps the open timers. `process.py` connects it to Kafka, and `commands.py` serves the timers of paused jobs.
"""
