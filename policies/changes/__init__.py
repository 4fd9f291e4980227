"""Describe the differences between two policies, and mark the changes that may allow more.

A change that may let more jobs run, or let more people decide, is called *wider*. Start with `difference`, which
compares two whole bundles and calls the other modules.

- `rules`, `actions`, `lists` and `settings` each compare one kind of document.
- `keys` compares all other documents key by key.
"""
