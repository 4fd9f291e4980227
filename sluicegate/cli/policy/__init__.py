"""The commands `sluicegate policy ...`. Start with `offline.py` (`check`, `explain`) and `activation.py` (`publish`).

`new.py`, `impact.py`, `suggest.py` and `enforce.py` each implement the command of that name. The other modules load
policies and print results. `policy draft` is in `sluicegate/cli/operate/draft.py`.
"""
