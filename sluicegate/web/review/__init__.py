"""The queue, one request, and the answers that people give."""
