"""`BENCH=judgement`: how often the drafted policies ask, and what they stop."""
