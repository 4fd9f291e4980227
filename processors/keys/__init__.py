"""The key service: it issues the encryption keys of jobs to those who may have them, and erases keys on request.

Start with `service.py`, which decides who gets which key. `ledger.py` keeps the key store in agreement with the log,
`process.py` runs the service, and `erased_requests.py` tells the desk about requests whose job was erased. See also
`docs/operations/keys.md`.
"""
