"""How often output review alters benign text, and what it finds there, compared with gitleaks."""
