"""The pages that have no package of their own, and the JSON API.

Each module serves these paths:

    agent_pages.py, agent_history.py   /agents: autonomy levels, recent jobs and history
    board_page.py, metrics.py          /board: waiting times, load and charts
    people_pages.py                    /me: a reviewer's own work, breaks and delegation
    control_pages.py                   /control: pause, resume, stop and revoke
    permit_pages.py                    /permits: remembered approvals
    parts_page.py                      /parts: the template components, for developers
    json_api.py                        /api: the JSON API, for programs
"""
