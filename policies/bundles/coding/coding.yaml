# The first rule that matches decides. Each `allow` names all tags that it accepts, so a new or added tag waits.
rules:
  - id: everyday-work
    match:
      topics: [job.claude.bash, job.claude.read, job.claude.notebookread, job.claude.grep,
               job.claude.edit, job.claude.multiedit, job.claude.write, job.claude.notebookedit, job.claude.webfetch]
      risk_tags_only: [read, write, fetch, clean_up, run_code]  # without the last two, tests, builds and `rm` ask too
    decision: allow

  - id: confined-work  # after `sluicegate hooks install --confine`
    match:
      topics: [job.claude.bash]
      risk_tags: [confined]
      risk_tags_only: [read, write, fetch, clean_up, run_code, confined]
    decision: allow_with_constraints
    constraints: { confined: true }

  - id: subagents
    match: { topics: [job.claude.agent, job.claude.task], isolation: { every: { one_of: [worktree] } } }
    decision: allow

  - id: no-effect
    match:
      topics: [job.claude.glob, job.claude.ls, job.claude.lsp, job.claude.toolsearch, job.claude.listagents,
               job.claude.todowrite, job.claude.todoread, job.claude.taskcreate, job.claude.taskget, job.claude.tasklist,
               job.claude.taskupdate, job.claude.taskoutput, job.claude.taskstop, job.claude.bashoutput,
               job.claude.killshell, job.claude.killbash, job.claude.askuserquestion, job.claude.enterplanmode,
               job.claude.exitplanmode, job.claude.exit_plan_mode, job.claude.reportfindings, job.claude.websearch,
               job.claude.cronlist, job.claude.listmcpresourcestool, job.claude.refreshmcptools, job.claude.markchapter,
               job.claude.structuredoutput, job.claude.enterworktree]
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
    match: { topics: [job.claude.monitor, job.claude.skill, job.claude.slashcommand] }
    decision: require_approval
    reason: "Its output reaches the model without a full review"
