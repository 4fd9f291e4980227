"""The list of jobs, the timeline of one job, and its proof."""
