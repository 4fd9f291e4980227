"""Identity and encryption: who may connect to Kafka, who wrote a record, and who can read a payload.

- Signatures: start with `identity`, which signs and verifies records. `folder` reads and writes the key files.
  `members` and `enrolment` cover enrolled hosts, and `renewals` covers replaced keys.
- The instances of one service authenticate each other with `signed_requests`.
- Kafka logins and passwords are in `logins`.
- Encryption keys: start with `store`, which holds the keys of jobs and erases them. `file`, `wrapping` and `kms`
  protect the store on disk.
- Other processes get encryption keys from the key service. `request` is the protocol, and `client` and `tls` are the
  transport. `keyrings`, `seeds` and `titles` fetch keys for different kinds of callers.

The key service itself is in `processors/keys`. `docs/operations/keys.md` describes keys for operators.
"""
