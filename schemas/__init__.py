"""The data that all parts of Sluicegate share: events, their encoding, and the encryption of payloads.

Events:

- `records.py` has the base classes and the shared field types. Start reading there, and then read `job_events.py`.
- The modules named `*_events.py` define the event classes, and `events.py` exports all of them.
- `avro.py` derives an Avro schema from each class, `catalogue.py` adds the schemas of earlier releases, and `export.py`
  writes schemas to files.
- `codec.py` converts events to bytes and back. `versions.py` has the version numbers that events carry.

Payloads and their encryption:

- `payload.py` parses and hashes payloads, `strict_json.py` encodes them, and `paths.py` finds values in them.
- `sealing.py` encrypts content into an *envelope*, with a key that `key_ids.py` names and `key_tree.py` derives.
- `titles.py`, `session.py` and `effects.py` define other encrypted content of a job.

The rest are small shared modules: `ids.py`, `errors.py`, `constraints.py`, `tool_definitions.py` and `traceparent.py`.
"""
