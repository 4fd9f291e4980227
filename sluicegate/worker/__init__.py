"""The worker, which takes grants from Kafka and runs the handler of each job at most once.

Users import `sluicegate.Worker`. Start reading at `runtime`, which has that class and its main loop. `consumer` reads
the grants, `waiting_grants` decides about each one, and `attempts` follows a running job. A handler runs in a process
of its own (`handler`), and reaches the network only through `proxy`.
"""
