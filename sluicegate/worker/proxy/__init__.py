"""The proxy through which a handler reaches only the hosts that its constraints allow."""
