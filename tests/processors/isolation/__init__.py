"""Tests of the shell that keeps one record from delaying or crashing a shared step."""
