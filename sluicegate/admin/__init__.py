"""What operators do to a tenant: prepare it, publish policies, enrol hosts, verify its log. Nothing here prints."""
