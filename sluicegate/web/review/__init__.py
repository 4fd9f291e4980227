"""The pages on which reviewers decide approval requests.

To follow one decision, read these modules in order:

    queue_page.py      lists the open requests, grouped by `queue_view.py`
    request_page.py    shows one request, with the help of `payloads.py` and `limits.py`
    action_forms.py    receives the form, which `actions.py` parses and validates
    delivery.py        waits ten seconds for an undo, and then sends the verdict to the desk

`batch.py` does the same for several requests at once.
"""
