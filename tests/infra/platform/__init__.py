"""Tests of Sluicegate with the programs that operators use (`make test-platform`)."""
