"""Commands for auditors: evidence, samples, reports and `verify`."""
