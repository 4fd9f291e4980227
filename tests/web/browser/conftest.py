"""The fixtures of the tests in Chromium."""

from tests.support.web.browsing import chromium, deployer, log_in, log_in_offline, new_tab, play, world

__all__ = ["chromium", "deployer", "log_in", "log_in_offline", "new_tab", "play", "world"]
