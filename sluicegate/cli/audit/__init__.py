"""Commands for auditors: proofs, samples, reports and `verify`."""
