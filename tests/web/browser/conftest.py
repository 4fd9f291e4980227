"""The fixtures of the tests in Chromium."""

from browsing import chromium, deployer, enter, new_tab, play, shown, world

__all__ = ["chromium", "deployer", "enter", "new_tab", "play", "shown", "world"]
