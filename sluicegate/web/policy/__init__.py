"""The pages about policy: the active rules, drafts of changes, and proposals that wait for a sign-off.

Start with `rules_page.py`, which shows the active rules in the sentences of `wording.py`. To change the policy, an
operator edits a draft (`editing.py`, `drafts.py`) or adds a suggestion to it (`suggestions.py`), and then previews and
publishes the draft (`change_pages.py`). `playground.py` tries out a rule without publishing anything.
"""
