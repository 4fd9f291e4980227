"""Check that a log, or the proof of one job, is what an honest Sluicegate would have written.

Somebody with access to Kafka could turn a `DENY` into an `ALLOW`, add a grant that no decision allows, or remove a
verdict. Steps are pure functions, so this package can run them again on the recorded inputs and compare the results.
Each mismatch is reported as a *fault*. Whatever cannot be recomputed, for example because a payload was erased, is
*taken as recorded* and counted separately as an *assumption*.

To check a whole log (`sluicegate verify`), start reading at `verifier.py`:

- `verifier.py` runs the checks in order and collects their results in the report of `report.py`. `parallel.py` spreads
  the work over several cores, and `checkpoint.py` saves the progress for the next run.
- `control.py` works out which policy and which pauses applied at each control offset. It uses `activation.py` to check
  the changes that an activation lists, `draws.py` for the keys of random samples, and `overruled.py` for the time in
  which stolen keys were in use.
- `journal.py` replays the journal of each processor and compares the events. `wording.py` tolerates sentences that a
  later version has reworded, and `times.py` checks Kafka's timestamps.
- `payloads.py` runs a single step again. If the step needs something that is not available, the journal supplies it:
  `recorded_answers.py` for content, `recorded_secrets.py` for secret keys, and `local_time.py` for time zone data.
- `tree.py` checks the records against the signed Merkle tree that `processors/tree/` builds.
- `rows.py` compares the rows in ClickHouse with the records, and `job_rows.py` compares its table of jobs with them.

To check the proof of one job (`sluicegate verify --proof`), start reading at `proof.py`. A proof has only that job's
records and not the state of its agent, so the steps cannot be replayed. These modules check the job directly:

- `proof.py` checks the file's signatures and audit paths.
- `proven_job.py` runs the other checks and writes the report. All of them look up records in `proven_records.py`.
- `proven_decision.py` recomputes each decision from its policy and its facts.
- `proven_approval.py` checks that people, a permit, the user or emergency access met the rules that asked for approval.
- `proven_requests.py` checks that each approval request belongs to the job and ended as its verdicts say.
- `proven_order.py` checks that the events are in a possible order, so that one approval leads to one run.
"""
