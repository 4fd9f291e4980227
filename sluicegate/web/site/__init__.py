"""What all pages share: the request context, the application state, translation and templates."""
