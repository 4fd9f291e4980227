"""The pages about jobs: the searchable list (`list_page.py`) and the page of one job (`job_page.py`).

`query.py` parses the list's filters. `records.py` fetches a job's records and its proof, and `timeline.py` turns a
job's history into the entries that people read.
"""
