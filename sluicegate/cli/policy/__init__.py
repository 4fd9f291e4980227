"""Commands for policy: check, explain, compare, measure and publish it."""
