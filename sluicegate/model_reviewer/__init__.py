"""The service that lets a language model review requests first. Asking a model needs the extra `model`.

- `prompt` decides what the model sees, and what counts as its answer.
- `judge` asks the provider. It needs no Kafka, so benchmarks use it too.
- `service` follows the desk, and signs the answers.

Nothing here decides whether an answer counts. The desk does that, in `processors/desk/model_review.py`.
"""
