"""What all pages share: the request context, the application state, translation and templates.

Start with `request_context.py`, which authenticates a request and calls its handler. Handlers reach all services
through `app_state.py`, and `permissions.py` says who may do what. `rendering.py` and `language.py` produce the HTML in
the user's language, with the texts of `ui_text.py` and `job_text.py`.
"""
