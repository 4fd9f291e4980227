"""Pieces of the programs with which the tests exercise the watchdog."""

from __future__ import annotations

BEGIN = """
import ctypes, signal, sys, threading, time
from sluicegate.streams.process import watchdog
watchdog.STOP_SEC_MAX = watchdog.ITERATION_SEC_MAX = 0.2
watchdog.POLL_SEC = 0.05
dog = watchdog.Watchdog()
dog.start()
asked = threading.Event()
"""
HANDLED = "signal.signal(signal.SIGTERM, lambda *_: asked.set())\n"
READY = "print('ready', flush=True)\n"
