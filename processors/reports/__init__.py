"""Reports for auditors and team leads, computed from the records of the log.

The modules return data, and the command line and the web UI format it. Start with the first module of a report:

- How often were finished jobs wrong? `audit.py`, which reads the log with `samples.py` and `control.py`.
- Can an agent's stated confidence be trusted? `confidence.py`.
- What would a new policy have decided? `replay.py` judges past intents again, and `impact.py` compares the decisions.
- Which policy changes do people's past verdicts suggest? `opinions.py`.
- What do agents usually do on a topic? `baseline.py` learns this for the anomaly score.

`sentences.py` describes a single event in one line.
"""
