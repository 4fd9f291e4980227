"""Programs and services that a tenant talks to, on loopback."""
