"""How fast the page is with many jobs, requests and agents."""
