# The first rule that matches decides. Each `allow` names all tags that it accepts, so a new or added tag waits.
rules:
  - id: everyday-work
    match:
      topics: [job.coding.bash, job.coding.read, job.coding.notebookread, job.coding.grep,
               job.coding.edit, job.coding.multiedit, job.coding.write, job.coding.notebookedit, job.coding.webfetch]
      risk_tags_only: [read, write, fetch, clean_up, run_code]  # without the last two, tests, builds and `rm` ask too
    decision: allow

  - id: confined-work  # after `sluicegate hooks install --confine`
    match:
      topics: [job.coding.bash]
      risk_tags: [confined]
      risk_tags_only: [read, write, fetch, clean_up, run_code, confined]
    decision: allow_with_constraints
    constraints: { confined: true }

  - id: subagents
    match: { topics: [job.coding.agent, job.coding.task], isolation: { every: { one_of: [worktree] } } }
    decision: allow

  - id: no-effect
    match:
      topics: [job.coding.glob, job.coding.ls, job.coding.lsp, job.coding.toolsearch, job.coding.listagents,
               job.coding.todowrite, job.coding.todoread, job.coding.taskcreate, job.coding.taskget, job.coding.tasklist,
               job.coding.taskupdate, job.coding.taskoutput, job.coding.taskstop, job.coding.bashoutput,
               job.coding.killshell, job.coding.killbash, job.coding.askuserquestion, job.coding.enterplanmode,
               job.coding.exitplanmode, job.coding.exit_plan_mode, job.coding.reportfindings, job.coding.websearch,
               job.coding.cronlist, job.coding.listmcpresourcestool, job.coding.refreshmcptools, job.coding.markchapter,
               job.coding.structuredoutput, job.coding.enterworktree]
    decision: allow

  - id: queries
    match: { topics: ["job.*.execute_sql"], risk_tags_only: [read] }
    decision: allow

  # The rest waits. These rules say why; write `deny` where nobody should even be asked.
  - id: own-settings
    match: { risk_tags: [gate_settings] }
    decision: require_approval
    reason: "It changes the gate's own settings"
  - id: deletes
    match: { risk_tags: [delete] }
    decision: require_approval
    reason: "It deletes or overwrites what may not come back"
  - id: secrets
    match: { risk_tags: [secrets] }
    decision: require_approval
    reason: "It touches secrets"
  - id: unknown-target
    match: { risk_tags: [unknown_target] }
    decision: require_approval
    reason: "It reaches a target that no list has and the user did not name"
  - id: outside
    match: { risk_tags: [write_outside, protected, operate, database_write] }
    decision: require_approval
    reason: "It changes something outside the project's ordinary files"
  - id: sends
    match: { risk_tags: [send, publish] }
    decision: require_approval
    reason: "It sends or publishes"
  - id: installs
    match: { risk_tags: [install] }
    decision: require_approval
    reason: "It installs software"
  - id: unknown
    match: { risk_tags: [unknown] }
    decision: require_approval
    reason: "The gate cannot tell what it does"
  - id: leaves-sandbox
    match: { risk_tags: [leaves_sandbox] }
    decision: require_approval
    reason: "It asks to leave the sandbox"
    permit: false
  - id: unreviewed-output
    match: { topics: [job.coding.monitor, job.coding.skill, job.coding.slashcommand] }
    decision: require_approval
    reason: "Its output reaches the model without a full review"
