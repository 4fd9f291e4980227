"""Run each call of a handler in a process of its own, with limits on its time, network access and spending.

A *handler* is the user's function that does a job. The worker does not trust it, so several processes are involved:

    worker ── zygote ── monitor process ── (init, with Linux namespaces) ── handler ── its children

The *zygote* is a clean Python process that has loaded the handlers. It forks a *monitor process*, which starts the
handler's process and kills it when necessary. Start reading at `process`.

- In the worker: `capabilities` decides whether a grant's constraints can be enforced. `process` serves one attempt,
  with the help of `budget`, `stopping` and `log`. `zygote_process` starts the zygote.
- In the other processes: `zygote`, then `namespace_sandbox` or, without namespaces, `monitor_process`. `sandbox` has
  the calls to the kernel. `call` is what the handler itself sees.
- Between them: `frames` has the messages of a handler, and `messages` passes file descriptors.
"""
