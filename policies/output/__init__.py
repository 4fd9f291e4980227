r"""Output review: find secrets and personal data in an output, then allow, redact or quarantine it.

Whatever a tool returns goes to the agent, and from there to a model provider or a customer. If an agent runs
`cat .env`, output review turns `DB_PASSWORD=hunter2` into `DB_PASSWORD=[REDACTED]` before the agent sees it.

Start reading at `review`, which makes the decision, and then `scan`, which finds the sensitive values.

- The decision: `policy` compiles `output-policy.yaml`, `faults` checks that file, and `redaction` edits the output.
  `marks` recognises `[REDACTED]` when an agent writes it back, and `binary` summarises images and other files.
- Preparing the text: `decodings`, `hex_dumps` and `tables` turn encoded or tabular text into text that patterns match.
  `drawings` gives all drawn tables the same plain form first, `margins` hides the prefixes of lines, and
  `log_messages` joins the lines of a structured log.
- Values with a known format: `detectors` runs the patterns in `policies/detectors/`, and `wrapped` repeats the search
  across line breaks. The functions in `validators`, `secret_validators`, `assignments` and `phones` confirm a match.
- Values after a label, such as a date of birth: `labels` searches with the table that `label_table` reads.
  `known_values` says whether a finding is only the reader's own data.
- Phrases: `prose` removes typography and markup before the detectors of phrases run.
- Secrets with a revealing name: `structured_secrets` reads JSON and `text_secrets` reads plain text. They ask
  `naming` whether a name suggests a secret, and `literals` whether a value is only a variable in source code.
  `call_tokens` knows the names of the tokens that an agent needs for its next call.
- Generated passwords: `generated` knows common formats, and `unnamed_passwords` uses `randomness` for all others.

Most functions here do not receive the JSON document. They receive its *scan text*: all keys and values joined into
one byte string, with the byte 0 between two entries and the byte 1 between a key and its value. For example,
`{"user": "ann", "city": "Oslo"}` becomes `b"user\x01ann\x00city\x01Oslo"`. This is why many patterns mention `\x00`
and `\x01`. A *span* is a pair of offsets `(start, end)`, where `end` is exclusive.
"""
