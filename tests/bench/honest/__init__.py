"""How often output review alters honest work, and what it finds there, beside gitleaks."""
