"""Tests of the project as a whole: its packaging, documents, examples and demo."""
