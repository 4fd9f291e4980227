"""Output review: a pure step that follows each grant to its end, and decides what may leave of the job's output.

Start with `step.py`, which matches workers' events with their grants. `review.py` releases an output or holds it for
people, and `content_review.py` decrypts and inspects it. `state.py` has the stored entries, and `untaken.py` ends jobs
that no worker ever takes.
"""
