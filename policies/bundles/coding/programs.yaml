# Your own programs. These entries come before those that Sluicegate has, in policies/programs.
programs:
  - commands: ["shopctl status|logs"]  # yours: a command of your team, and the options that are fine
    effect: read
    options: -v --since=
    arguments: text...
    examples: { "shopctl logs --since 1h web": [read], "shopctl restart web": [unknown] }
