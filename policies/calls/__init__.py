"""Work out what a tool call would do, from its arguments alone. Nothing is run, and no file of the agent is opened.

The name of a tool such as `Bash` says little about its risk: it runs both `ls` and `rm -rf ~`. This package reads the
arguments and returns a list of *effects*, such as "deletes `src`". Each effect has a risk tag that the rules of a
policy can match. Anything that cannot be read with certainty gets the tag `unknown`, so it never passes as routine
work.

Here is one command on its way through the package:

    >>> from sluicegate.policies.calls.effects import describe_effect
    >>> from sluicegate.policies.calls.files import make_place
    >>> from sluicegate.policies.calls.knowledge import Knowledge
    >>> from sluicegate.policies.calls.shell import read_shell
    >>> command = "dir=../mail; rm -rf build $dir"
    >>> for effect in read_shell(command, Knowledge(), make_place("/home/dev/shop")):
    ...     print(describe_effect(effect))
    deletes its own files, build output or temporary files: `build`
    deletes outside the workspace: `/home/dev/mail`

- `arguments` is where the gate enters. The policy declares that the argument `command` is a shell command, so
  `read_arguments` passes its text to `read_shell`.
- `shell_syntax` parses the text into two statements.
- `shell` follows the statements as bash would. It remembers the value of `dir`, and expands the second statement to the
  words `rm`, `-rf`, `build` and `../mail`.
- `programs` looks these words up in the table of programs, which `knowledge` has loaded from
  `policies/programs/*.yaml`. The entry for `rm` says that with `-r` each argument has the *role* `delete_tree`.
- `invocations` follows the program, and `word_effects` turns each word and its role into effects. For a path, it asks
  `reach` to resolve the path and `files` to classify it.
- `files` finds that `build` is build output, and that `/home/dev/mail` is outside the workspace. It also asks `reach`
  whether a path can lead to the gate's own keys.
- `scopes` adds what a *permit* could name for each effect. A permit is a reviewer's approval of similar calls in the
  future. `command_scopes` adds the wider scopes that an approval can cover within its own conversation.
- `conversation_files` would change the effects if the conversation had written a file that the call runs or deletes.
- `effects` gives each kind of effect its tag, here `clean_up` and `delete`, and the sentence that a reviewer reads.

Other calls need the remaining modules. `shell_outputs` predicts what `$(...)` or a pipe delivers, `scripts` reads the
languages of `sed`, `awk` and `find`, and `sql` reads SQL. `targets` decides whether a recipient or a URL is known.
`tool_scopes` says whether an approval can cover a whole tool, and `harmful_words` lists the names that rule that out.
`checks` validates these parts of a policy when the policy is loaded. `coding_tools` names the tools of coding agents.

The examples in this package use the workspace `/home/dev/shop`. The *workspace* is the folder of the project that the
agent works on. The *run folder*, usually `.sluicegate`, is where Sluicegate keeps its keys and tokens.
"""
