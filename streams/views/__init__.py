"""Views of the log: pure folds of events, and the follower that keeps them current."""
