"""What steps, engines and clients agree on: the topic table, records, partitions and schemas.

Start with `topics.py`, which lists every Kafka topic, and `engine.py`, the interface between a step and its engine.
`services.py` lists the services. `registry.py` and `log_format.py` make sure that records are read in the format in
which they were written.
"""
