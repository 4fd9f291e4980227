lists:
  # Hosts that may be read without a question. Data can leave in a URL, so list none on which strangers can read requests.
  trusted-hosts:
    - docs.example.com  # yours: such as docs.python.org, or "*.your-company.com"
