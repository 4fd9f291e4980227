"""Second implementations, written without the product's code, against which tests compare its results."""
