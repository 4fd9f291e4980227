"""`make bench BENCH=age`: is a tenant still correct and as fast after a year of jobs as after one day?

policy.py       the policy of the generated tenant
scenes.py       what its agents, workers, reviewers and operators do, day by day
known.py        what they did, recorded without asking Sluicegate; the checks compare answers with this
steps.py        the real steps, the timer schedule and the key store, run in one process under a simulated clock
log.py          writes the records to Kafka with their past times
generate.py     puts these together, and continues after an interruption
cache.py        keeps the generated tenants, and starts each for the first time
running.py      `sluicegate up` on such a tenant, and what a command costs
checking.py     compares an answer with what is known
commands.py     makes sure that every command has a check; `reading.py` and `changing.py` have the checks
queries.py      a check for every SQL query in the documentation
pages.py        a check for every page of the web UI
measure.py      runs the checks on both tenants, and compares their costs
desk.py         `BENCH=age-desk`: a year of many more requests, logins and policies, without jobs
"""
