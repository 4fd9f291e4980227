"""Views of the log: the current state of jobs, approval requests, reviewers and permits, computed from events.

`jobs`, `requests`, `reviewers` and `permits` are pure *folds*, which apply events one by one to a state. Start with
`jobs.py`. `follower` is the thread that feeds new events to a view, and `store` saves a view in SQLite. `request_sink`
connects the view of requests to both.
"""
