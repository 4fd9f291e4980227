"""The administrative tasks behind the command line. Nothing here prints; tasks report through `reporter.py`.

Start with `prepare.py`, which sets up a tenant for `sluicegate up` and `sluicegate init`.

- The policy folder: `policy_folder`, `folder_record`, `folder_sync`, `draft_folder` and `agents_file`.
- Publishing a policy: `active_policy`, `sign_off`, `commands`, `pools`, `kafka_gaps` and `observe_mode`.
- Hosts, keys and logins: `enrolment`, `renewal`, `tokens` and `oidc_provider`.
- Reading the log: `verify_log`, `proofs`, `permits` and `erasure`.
- Trying a policy on recorded runs of agents: `recorded_runs` and `trace_impact`.
"""
