"""Read what a call would do from its arguments: shell commands, SQL, paths and targets. Nothing is run or opened."""
