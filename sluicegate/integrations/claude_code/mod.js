// Sends the context that Claude Code adds to a conversation by itself through Sluicegate's output review.
// `sluicegate hooks install` copies this file, so do not edit the copy.
//
// Claude Code calls such context an attachment: the git status, the changed lines of a file, CLAUDE.md with its
// imports, and a subagent's task notifications. Hooks in a settings file never see an attachment, but a mod does.
// This mod has no settings of its own. It reaches the agent API in the same way as the installed hook
// `UserPromptSubmit`, so it does nothing without that hook, or in a project that is not gated.

const PROMPT_EVENT = /UserPromptSubmit$/;
const EVENT = "Attachment";
const TIMEOUT_MS = 60000;
const UNREVIEWED = "Sluicegate has withheld a note of Claude Code here, because the note could not be reviewed.";

// Only the user's own settings count, because a project's settings could name any command or URL.
async function findHook($) {
  const settings = await $.settings.read({ source: "user" });
  const hooks = (settings?.hooks?.UserPromptSubmit ?? []).flatMap((group) => group.hooks ?? []);
  return hooks.find((hook) => hook.command?.includes("/hooks/sluicegate.sh") || hook.url?.includes("/v1/hooks/claude-code/"));
}

// The script prints nothing in a project that is not gated.
async function askThroughScript($, hook, body) {
  const command = ["/bin/sh", "-c", hook.command.replace(PROMPT_EVENT, EVENT)];
  const env = { CLAUDE_PROJECT_DIR: await $.session.root() };
  const result = await $.process.run(command, { cwd: "/", env, stdin: body, timeoutMs: TIMEOUT_MS });
  if (result.exitCode !== 0) throw new Error(result.stderr.trim());
  return JSON.parse(result.stdout || "{}");
}

async function askDirectly($, hook, body) {
  const token = await $.env.get("SLUICEGATE_TOKEN");
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  const response = await $.http.fetch(hook.url.replace(PROMPT_EVENT, EVENT), { method: "POST", headers, body });
  const answer = JSON.parse(response.text);
  if (answer.continue !== true) throw new Error(`the agent API answered with status ${response.status}`);
  return answer;
}

export function register(on) {
  on("prompt.attachment", async ($, event, next) => {
    const attachment = await next(event);
    const hook = await findHook($);
    if (!hook || !attachment.text) return attachment;
    const body = JSON.stringify({ session_id: await $.session.id(), type: event.type, text: attachment.text });
    const answer = hook.url ? await askDirectly($, hook, body) : await askThroughScript($, hook, body);
    if (answer.systemMessage) $.ui.log(answer.systemMessage);
    return answer.text === undefined ? attachment : { text: answer.text };
  }).catch(($, event, next) => {
    // Without this handler, Claude Code would give the model the original text after an error.
    $.ui.log(`A note of the type ${event.type} was withheld from the model: ${next.error.message}`);
    return { text: UNREVIEWED };
  });
}
