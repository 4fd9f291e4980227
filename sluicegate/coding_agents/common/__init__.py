"""What the integrations of all coding agents share.

For example, Gemini CLI is about to call its tool `run_shell_command`:

1. Its settings name a command for the event `BeforeTool`. `install` has put that command there, and `hook_script` has
   written the script that it runs.
2. The script sends the event to the agent API, where `hooks` answers it.
3. The package `gemini` turns the event into a `ToolCall`, and `tools` turns that into a call of the shared tool `Bash`.
   The job's topic is therefore `job.coding.bash`, as for Claude Code, and the same rules judge it.
4. The package `gemini` turns the gate's `CallAnswer` into the form that Gemini CLI expects.

To add an agent, write a package that defines `AGENT`, a `CommandHookAgent` from the module `command_hooks`, and add
it to `registry.AGENTS`.
"""
