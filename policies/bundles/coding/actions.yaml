# What each tool is. For each argument under `effects`, the gate adds risk tags for what it would do: docs/guides/commands-and-targets.md.
actions:
  - topics: [job.coding.bash, job.coding.monitor]
    effects: { command: shell }
    failures_count: false  # a red test is no error of the agent

  - topics: [job.coding.read]
    risk_tags: [read]
    effects: { file_path: read_path }
  - topics: [job.coding.notebookread]
    risk_tags: [read]
    effects: { notebook_path: read_path }
  - topics: [job.coding.grep]
    risk_tags: [read]
    effects:
      path: { kind: search_path, optional: true }  # all below it is read
      glob: { kind: read_path, optional: true }

  - topics: [job.coding.edit, job.coding.multiedit, job.coding.write]
    risk_tags: [write]
    effects: { file_path: write_path }
  - topics: [job.coding.notebookedit]
    risk_tags: [write]
    effects: { notebook_path: write_path }

  - topics: [job.coding.webfetch]
    risk_tags: [read]
    effects: { url: fetch_url }

  # A subagent's calls pass the gate too, unless it runs on another machine.
  - topics: [job.coding.agent, job.coding.task]
    risk_tags: [read]
    facts:
      isolation: { path: isolation, kind: text, optional: true }

  # These look up names, keep the list of tasks, or talk to the user.
  - topics: [job.coding.glob, job.coding.ls, job.coding.lsp, job.coding.toolsearch, job.coding.listagents,
             job.coding.todowrite, job.coding.todoread, job.coding.taskcreate, job.coding.taskget, job.coding.tasklist,
             job.coding.taskupdate, job.coding.taskoutput, job.coding.taskstop, job.coding.bashoutput,
             job.coding.killshell, job.coding.killbash, job.coding.askuserquestion, job.coding.enterplanmode,
             job.coding.exitplanmode, job.coding.exit_plan_mode, job.coding.reportfindings, job.coding.websearch,
             job.coding.cronlist, job.coding.listmcpresourcestool, job.coding.refreshmcptools, job.coding.markchapter,
             job.coding.structuredoutput]
    risk_tags: [read]
  - topics: [job.coding.enterworktree]
    risk_tags: [write]

  # The usual name of the tool of an MCP server for a database. Draft other servers with `sluicegate policy draft`.
  - topics: ["job.*.execute_sql"]
    run_by: agent
    effects: { sql: sql }

  - topics: ["job.coding.*"]
    run_by: agent            # Claude Code runs its tools itself
    workspace: adapter       # the project in which `sluicegate hooks install` was run
    request_from: [adapter]  # a URL that you have typed is known
    known_targets: [trusted-hosts]
