"""The tests. Their folders mirror the packages of the product; `support` has the code that they share."""
