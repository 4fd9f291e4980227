"""Commands for jobs and workflows: submit, watch, cancel, simulate."""
