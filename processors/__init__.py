"""The services that apply policies to the event streams: the pure steps, the other services, and `verify`."""
