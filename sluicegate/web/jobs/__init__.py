"""The list of jobs, the story of one job, and its evidence."""
