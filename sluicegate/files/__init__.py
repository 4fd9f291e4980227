"""Read the files that people write, and write and lock the files that programs keep.

`reading` parses YAML and JSON strictly into a `source.Source`, in which every value knows its line and column.
`models` checks such a source against a pydantic model, and `names` has the patterns that names in files must match.
Each problem becomes a `faults.Fault` with its position and a suggested fix. `atomic` and `locks` protect a file from a
crash and from other processes. This package imports nothing else of Sluicegate.
"""
