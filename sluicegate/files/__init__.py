"""Read the files that people write, and write and lock the files that programs keep.

Start with `reading.py`. This package imports nothing else of Sluicegate.

- `reading` parses YAML and JSON strictly into a `source.Source`, in which every value knows its line and column.
- `models` checks such a source against a pydantic model.
- `names` has the patterns that names in files must match.
- `faults` has `Fault`, which describes one problem with its position and a suggested fix.
- `atomic` and `locks` protect a file from a crash and from other processes.
"""
