"""What ties a job to the trace of its agent. It needs no other package, because the light client uses it."""
