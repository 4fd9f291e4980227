"""Changes that a policy's own history suggests. Nothing here publishes anything."""
