"""The parts that submit and follow an agent's jobs. `Agent`, the agent API and the test kit are built from them.

`intents` builds what an agent writes, and `outcomes` works out a job's decision and outcome from the events that come
back. `event_reader` reads those events from Kafka. `loggable` converts values that the log cannot hold as they are.
"""
