// Sends the texts that Claude Code's hooks cannot replace through Sluicegate's output review.
// `sluicegate hooks install` copies this file, so do not edit the copy.
//
// These texts are the context that Claude Code adds by itself (it calls them attachments: the git status, the changed
// lines of a file, CLAUDE.md with its imports, a subagent's task notifications), the text of a skill, and the result
// of a call that has failed. This mod has no settings of its own. It reaches the agent API in the same way as the
// installed hook `UserPromptSubmit`, so it does nothing without that hook, or in a project that is not gated.

const PROMPT_EVENT = /UserPromptSubmit$/;
const EVENT = "Attachment";
const TIMEOUT_MS = 60000;
const UNREVIEWED_NOTE = "Sluicegate has withheld a note of Claude Code here, because the note could not be reviewed.";
const UNREVIEWED_RESULT =
  "Sluicegate has withheld this result, because it could not be reviewed. The call may have run. Tell the user.";

// Claude Code writes these attachments only once, and they quote neither a file's content nor an output. If they were
// withheld while the gate is down, the model would lack them for the rest of the conversation.
const KEPT_WITHOUT_REVIEW =
  /^(environment|model|date|skill_listing|(deferred_tools|agent_listing)_delta|remote_session_change|(plan|auto)_mode(_exit|_reentry)?)$/;

// The hooks decide by the folder in which the session has started, and `/cd` does not change that.
let startFolder;
// The calls whose hook `PostToolUse` has failed. Claude Code keeps their raw output.
const unreviewedCalls = new Set();

// Only the user's own settings count, because a project's settings could name any command or URL.
async function findHook($) {
  const settings = await $.settings.read({ source: "user" });
  const hooks = (settings?.hooks?.UserPromptSubmit ?? []).flatMap((group) => group.hooks ?? []);
  return hooks.find((hook) => hook.command?.includes("/hooks/sluicegate.sh") || hook.url?.includes("/v1/hooks/claude-code/"));
}

// The script prints nothing in a project that is not gated.
async function askThroughScript($, hook, body) {
  const command = ["/bin/sh", "-c", hook.command.replace(PROMPT_EVENT, EVENT)];
  const env = { CLAUDE_PROJECT_DIR: startFolder ?? (await $.session.root()) };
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

// Returns what the model may read of a text. Throws if the text cannot be reviewed.
async function review($, text, fields) {
  const hook = await findHook($);
  if (!hook || !text) return text;
  const body = JSON.stringify({ session_id: await $.session.id(), text, ...fields });
  const answer = hook.url ? await askDirectly($, hook, body) : await askThroughScript($, hook, body);
  if (answer.systemMessage) $.ui.log(answer.systemMessage);
  return answer.text ?? text;
}

// Returns a row of the conversation in which `replace` has been applied to each text of an unreviewed result.
// If a command inside a slash command fails, its output comes as a text and not as a result.
async function replaceResults(row, replace) {
  const replaceBlock = async (block) => {
    if (block.type === "text" && block.text.includes("<local-command-stderr>")) return { ...block, text: await replace(block.text) };
    const { content, tool_use_id: callId } = block;
    if (block.type !== "tool_result" || !(block.is_error || unreviewedCalls.has(callId))) return block;
    if (!Array.isArray(content)) return { ...block, content: await replace(content, callId) };
    const replacePart = async (part) => (part.type === "text" ? { ...part, text: await replace(part.text, callId) } : part);
    return { ...block, content: await Promise.all(content.map(replacePart)) };
  };
  return { ...row, message: { ...row.message, content: await Promise.all(row.message.content.map(replaceBlock)) } };
}

// After an error in a hook, Claude Code would give the model the original text. Each `catch` prevents that.
export function register(on) {
  on("session.start", ($, event, next) => {
    startFolder ??= event.cwd;
    return next(event);
  });

  on("prompt.attachment", async ($, event, next) => {
    const attachment = await next(event);
    return { text: await review($, attachment.text, { type: event.type }) };
  }).catch(($, event, next) => {
    if (KEPT_WITHOUT_REVIEW.test(event.type)) return next(event);
    $.ui.log(`A note of the type ${event.type} was withheld from the model: ${next.error.message}`);
    return { text: UNREVIEWED_NOTE };
  });

  on("skill.prompt", async ($, event, next) => {
    const skill = await next(event);
    return { ...skill, text: await review($, skill.text, { type: "skill" }) };
  }).catch(() => ({ text: UNREVIEWED_NOTE }));

  on("classic.PostToolUse", async ($, event, next) => {
    const answer = await next(event);
    if (answer.block !== undefined) unreviewedCalls.add(event.tool_use_id);
    return answer;
  });

  on("session.append", { door: ["tool-result", "command"] }, async ($, row, next) => {
    const fields = { type: "tool_result", tool_name: row.origin.tool };
    return next(await replaceResults(row, (text, callId) => review($, text, { ...fields, tool_use_id: callId })));
  }).catch(async ($, row, next) => next(await replaceResults(row, () => UNREVIEWED_RESULT)));
}
