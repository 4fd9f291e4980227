"""Texts for people that several folders pass to each other."""
