"""Access to Kafka through confluent-kafka, the Python binding of librdkafka.

- `client` has `Publisher`, which writes records, and `Tail`, which reads them. Start here.
- `transact` writes records and consumed offsets in one transaction.
- `connection` checks that Kafka answers and accepts a login.
- `messages` converts between the library's messages and our records.
- `writable` asks in advance whether a topic can be written.
"""
