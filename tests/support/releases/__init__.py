"""The logs of earlier releases, and an imaginary next release."""
