# Targets that need no question. Keep them short: whoever is listed can be sent anything.
lists:
  colleagues: ["@example.com"]  # yours: all addresses of your domain, and single ones
  payees: []                    # yours: the accounts that you pay regularly
  sites: [example.com, www.example.com]  # yours: your own hosts
