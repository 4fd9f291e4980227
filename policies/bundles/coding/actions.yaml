# What each tool is. For each argument under `effects`, the gate adds risk tags for what it would do: docs/guides/commands-and-targets.md.
actions:
  - topics: [job.claude.bash, job.claude.monitor]
    effects: { command: shell }
    failures_count: false  # a red test is no error of the agent

  - topics: [job.claude.read]
    risk_tags: [read]
    effects: { file_path: read_path }
  - topics: [job.claude.notebookread]
    risk_tags: [read]
    effects: { notebook_path: read_path }
  - topics: [job.claude.grep]
    risk_tags: [read]
    effects:
      path: { kind: search_path, optional: true }  # all below it is read
      glob: { kind: read_path, optional: true }

  - topics: [job.claude.edit, job.claude.multiedit, job.claude.write]
    risk_tags: [write]
    effects: { file_path: write_path }
  - topics: [job.claude.notebookedit]
    risk_tags: [write]
    effects: { notebook_path: write_path }

  - topics: [job.claude.webfetch]
    risk_tags: [read]
    effects: { url: fetch_url }

  # A subagent's calls pass the gate too, unless it runs on another machine.
  - topics: [job.claude.agent, job.claude.task]
    risk_tags: [read]
    facts:
      isolation: { path: isolation, kind: text, optional: true }

  # These look up names, keep the list of tasks, or talk to the user.
  - topics: [job.claude.glob, job.claude.ls, job.claude.lsp, job.claude.toolsearch, job.claude.listagents,
             job.claude.todowrite, job.claude.todoread, job.claude.taskcreate, job.claude.taskget, job.claude.tasklist,
             job.claude.taskupdate, job.claude.taskoutput, job.claude.taskstop, job.claude.bashoutput,
             job.claude.killshell, job.claude.killbash, job.claude.askuserquestion, job.claude.enterplanmode,
             job.claude.exitplanmode, job.claude.exit_plan_mode, job.claude.reportfindings, job.claude.websearch,
             job.claude.cronlist, job.claude.listmcpresourcestool, job.claude.refreshmcptools, job.claude.markchapter,
             job.claude.structuredoutput]
    risk_tags: [read]
  - topics: [job.claude.enterworktree]
    risk_tags: [write]

  # The usual name of the tool of an MCP server for a database. Draft other servers with `sluicegate policy draft`.
  - topics: ["job.*.execute_sql"]
    run_by: agent
    effects: { sql: sql }

  - topics: ["job.claude.*"]
    run_by: agent            # Claude Code runs its tools itself
    workspace: adapter       # the project in which `sluicegate hooks install` was run
    request_from: [adapter]  # a URL that you have typed is known
    known_targets: [trusted-hosts]
