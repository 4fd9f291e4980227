"""The commands `job` and `workflow`, which submit, follow and cancel jobs and workflow runs. Start with `job.py`."""
