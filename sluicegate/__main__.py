"""`python -m sluicegate` is the command `sluicegate`."""

from sluicegate.cli.entry import main

main()
