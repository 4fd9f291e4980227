"""The pages about policy: the active rules, drafts of changes, and proposals that wait for a sign-off."""
