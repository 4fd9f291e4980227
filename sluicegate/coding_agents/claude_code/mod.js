// Sends the texts that Claude Code's hooks cannot replace through Sluicegate's output review.
// `sluicegate hooks install` copies this file, so do not edit the copy.
//
// These texts are the context that Claude Code adds by itself (it calls them attachments: the git status, the changed
// lines of a file, CLAUDE.md with its imports, a subagent's task notifications), the text of a skill, and the result
// of a call that has failed. This mod has no settings of its own. It reaches the agent API in the same way as the
// installed hook `UserPromptSubmit`, so it does nothing without that hook, or in a project that is not gated.
//
// In an organisation (a Team or Enterprise account, or managed settings), Claude Code does not let a user's mod change
// attachments or skills. The mod then leaves them as they are, and ends the turn if one of them does not pass review.
//
// The mod also finds the further folders of the workspace, because only it runs on the user's machine under both kinds
// of hooks. The hooks pass them on from the variable SLUICEGATE_FOLDERS.

// The URLs that `hooks install --settings` has written into other files than the user's own. It fills in this list.
const INSTALLED_URLS = [];
const PROMPT_EVENT = /UserPromptSubmit$/;
const RELOADING_COMMAND = /^(reload-.*|plugins?)$/;
const TIMEOUT_MS = 60000;
const UNREVIEWED_NOTE = "Sluicegate has withheld a note of Claude Code here, because the note could not be reviewed.";
const UNREVIEWED_RESULT =
  "Sluicegate has withheld this result, because it could not be reviewed. The call may have run. Tell the user.";
const UNREVIEWED_CONTEXT =
  "Sluicegate ended this turn, because the context that Claude Code has added could not be reviewed. " +
  "Run `sluicegate status`, and then write again.";
const UNCHECKED_EDIT = "This call has not run: the approval service could not be reached. Tell the user.";

// Claude Code writes these attachments only once, and they quote neither a file's content nor an output. If they were
// withheld while the gate is down, the model would lack them for the rest of the conversation.
const KEPT_WITHOUT_REVIEW =
  /^(environment|model|date|skill_listing|(deferred_tools|agent_listing)_delta|remote_session_change|(plan|auto)_mode(_exit|_reentry)?)$/;

// Claude Code writes the folders that the user has added to the transcript, at the start and after each change.
const ENVIRONMENT_ROW = '^{[^{]*"attachment":{"type":"environment"';
// It writes the transcript in batches, so a row can be missing for a moment. A real model takes longer than this.
const TRANSCRIPT_LAG_MS = 400;
const FOLDERS_MAX = 64;
// The variable becomes an HTTP header, and proxies commonly refuse one of more than 8 kB.
const FOLDERS_CHARS_MAX = 6000;

// `hooks install --confine` makes the hook put this line in front of a command that must run in the sandbox.
const GUARD = "printenv SANDBOX_RUNTIME >/dev/null || exit 126\n";
const LEAVING_REASON = "Run outside of the sandbox";
const LET_OUT_MAX = 1000;
const GUARD_RULE = "Bash(printenv SANDBOX_RUNTIME)";
const FILE_TOOLS = ["Read", "Write", "Edit", "MultiEdit", "NotebookEdit", "Grep", "Glob"];
const LOCAL_URL = /^https?:\/\/(((?:[^/]+\.)?localhost|127(?:\.\d+){3}|\[::1\])(?::\d+)?)\//i;
const UNRESOLVED_PATH = "This call has not run. Give an absolute path that does not lead through a broken symlink.";
const COMMAND_TOOLS = ["Bash", "Monitor"];
const NAMED_FILES_MAX = 5;
// The shell scripts that find secrets. The installer fills them in from `secrets_search.py`, which describes them.
const SCRIPTS = {};

// The calls that the hook has let out of the sandbox without a question.
const letOutCalls = new Set();
// The hooks decide by the folder in which the session has started, and `/cd` does not change that.
let startFolder;
// The calls whose hook `PostToolUse` has failed. Claude Code keeps their raw output.
const unreviewedCalls = new Set();
// In an organisation, Claude Code keeps the events `classic.*` from this mod, as it does the attachments.
let hasSeenHookEvents = false;
// The same for the latest prompt, because an organisation's settings can arrive while a session runs.
let canChangeContext = false;
// A promise of the project's repository. It is looked up once, because the model can create others with `git init`.
let repository;
// The entries of `.git/worktrees` and their folders. They are read again when an entry comes or goes, and after a prompt.
let worktrees;
// A promise of the folders that the user has added, and the time since which they may have changed, if any.
let addedFolders = Promise.resolve([]);
let foldersChangedAtMs;
// The folders in the project's own settings files when the session started, and those from `/add-dir` since then.
let projectFoldersAtStart;
const foldersFromCommand = new Set();
// What the user must do if the mod cannot keep its requests away from their proxy.
let proxyAdvice = "";

// Returns the hooks for a prompt in the settings of one source, or of all sources.
async function readPromptHooks($, source) {
  const settings = await $.settings.read(source ? { source } : {});
  return (settings?.hooks?.UserPromptSubmit ?? []).flatMap((group) => group.hooks ?? []);
}

// A project's settings could name any command or URL, so a hook outside the user's own counts only if it was installed.
// The script comes last, because it is in every session, also in those that another file's hooks gate.
async function findHook($) {
  const usersHooks = await readPromptHooks($, "user");
  const allHooks = INSTALLED_URLS.length > 0 ? await readPromptHooks($) : [];
  return (
    usersHooks.find((hook) => hook.url?.includes("/v1/hooks/claude-code/")) ??
    allHooks.find((hook) => INSTALLED_URLS.includes(hook.url)) ??
    usersHooks.find((hook) => hook.command?.includes("/hooks/sluicegate.sh"))
  );
}

// The hooks block a prompt without this variable. An HTTP hook accepts only "1", because the script of another project
// would review nothing in its session.
async function announce($) {
  const hook = await findHook($);
  await $.env.set("SLUICEGATE_MOD", hook && (hook.url ? "1" : "script"));
}

// Returns what the hooks' script prints for an event, which is nothing in a project that is not gated.
async function runScript($, hook, eventName, input) {
  const command = ["/bin/sh", "-c", hook.command.replace(PROMPT_EVENT, eventName)];
  const env = { CLAUDE_PROJECT_DIR: startFolder ?? (await $.session.root()) };
  const result = await $.process.run(command, { cwd: "/", env, stdin: input, timeoutMs: TIMEOUT_MS });
  if (result.exitCode !== 0) throw new Error(result.stderr.trim());
  return result.stdout;
}

// Unlike a hook's request, a mod's request goes to the proxy even if it is for this machine, and ours have the token.
// This throws in an organisation, which does not let a user's mod change NO_PROXY. The request must then not be sent.
async function bypassProxyIfLocal($, url) {
  const [, address, host] = LOCAL_URL.exec(url) ?? [];
  if (!address) return;
  const [lower, upper, ...proxies] = await Promise.all([
    ...[$.env.get("no_proxy"), $.env.get("NO_PROXY"), $.env.get("http_proxy"), $.env.get("HTTP_PROXY")],
    ...[$.env.get("https_proxy"), $.env.get("HTTPS_PROXY"), $.env.get("all_proxy"), $.env.get("ALL_PROXY")],
  ]);
  const exempt = lower || upper || "";
  const isExempt = exempt === "*" || exempt.split(/[,\s]+/).some((entry) => entry === host || entry === address);
  if (isExempt || !proxies.some(Boolean)) return;
  try {
    await $.env.set("no_proxy", [exempt, address].filter(Boolean).join(","));
    await $.env.set("NO_PROXY", [upper || lower, address].filter(Boolean).join(","));
  } catch (error) {
    proxyAdvice = ` You have a proxy, so first add ${host} to NO_PROXY and no_proxy, and restart Claude Code.`;
    throw error;
  }
}

async function post($, url, workspace, body, scriptsToken) {
  const token = scriptsToken || (await $.env.get("SLUICEGATE_TOKEN"));
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  if (workspace) headers["Sluicegate-Workspace"] = workspace;
  await bypassProxyIfLocal($, url);
  const response = await $.http.fetch(url, { method: "POST", headers, body });
  if (!response.ok || JSON.parse(response.text).continue !== true) {
    throw new Error(`the agent API answered with status ${response.status}`);
  }
  return response.text;
}

// Returns the body of the agent API's response, or nothing in a project that is not gated.
async function send($, hook, eventName, body) {
  if (hook.url) return post($, hook.url.replace(PROMPT_EVENT, eventName), hook.headers?.["Sluicegate-Workspace"], body);
  if (hasSeenHookEvents) return runScript($, hook, eventName, body);
  // An organisation does not let a user's mod hand a program any text that mentions a settings file, because the
  // program could write that file. So there the script gets no text, and only gives the URL and the token.
  const [url, workspace, token] = (await runScript($, hook, "Locate", "")).split("\n");
  return url && post($, url + eventName, workspace, body, token);
}

// Returns the agent API's answer to an event, which is empty in a project that is not gated. Throws if there is none.
async function ask($, eventName, fields) {
  const hook = await findHook($);
  if (!hook) return {};
  const body = JSON.stringify({ session_id: await $.session.id(), ...fields });
  const answer = JSON.parse((await send($, hook, eventName, body)) || "{}");
  if (answer.systemMessage) $.ui.log(answer.systemMessage);
  return answer;
}

const parentOf = (path) => path.slice(0, path.lastIndexOf("/"));
const isWithin = (path, folder) => `${path}/`.startsWith(`${folder}/`);

async function runShell($, cwd, script, args) {
  const env = { PATH: "/usr/bin:/bin", LC_ALL: "C" }; // the agent can write to folders such as .venv/bin
  return (await $.process.run(["/bin/sh", "-c", script, "sh", ...args], { cwd, env, timeoutMs: TIMEOUT_MS })).stdout;
}

async function resolvePath($, path) {
  return (await $.fs.stat(path, { resolve: true })).realPath;
}

// Returns the path in one of git's pointer files, such as "gitdir: ../shop/.git/worktrees/fix".
async function readPointer($, file) {
  const path = (await $.fs.read(file)).replace(/^gitdir: /, "").replace(/\n$/, "");
  return path.startsWith("/") ? path : `${parentOf(file)}/${path}`;
}

// Returns the worktree that an entry of `.git/worktrees` names, but only if that worktree points back at the entry.
// So neither a forged `.git` file counts, nor another folder or a link in the place of a deleted worktree.
async function readWorktree($, entry) {
  const marker = await readPointer($, `${entry}/gitdir`);
  const folder = await resolvePath($, parentOf(marker));
  if (!marker.includes("/../") && marker !== `${folder}/.git`) return undefined;
  return (await resolvePath($, await readPointer($, `${folder}/.git`))) === entry ? folder : undefined;
}

// The sandbox of Codex can leave an empty `.git` behind, which is no repository.
async function isCheckout($, folder) {
  const marker = `${folder}/.git`;
  return (await $.fs.exists(marker)) && ((await $.fs.stat(marker)).kind !== "dir" || $.fs.exists(`${marker}/config`));
}

// Returns the `.git` folder that the project's worktrees share, and the part of a checkout that is the workspace, such
// as "/web". `installedIn` is the folder of `hooks install`, if that is the workspace. Returns nothing outside a
// repository, and in a project that is not gated.
async function findRepository($) {
  const hook = await findHook($);
  if (!hook) return undefined;
  const [url, encoded] = hook.url
    ? [hook.url, hook.headers?.["Sluicegate-Workspace"]]
    : (await runScript($, hook, "Locate", "")).split("\n");
  if (!url) return undefined;
  const workspace = await resolvePath($, encoded ? decodeURIComponent(encoded) : startFolder);
  const home = await resolvePath($, await $.env.get("HOME"));
  let checkout = await resolvePath($, startFolder);
  while (checkout && !(await isCheckout($, checkout))) checkout = parentOf(checkout);
  if (!checkout || checkout === home) return undefined; // a repository of dotfiles is no project
  const part = workspace.startsWith(`${checkout}/`) ? workspace.slice(checkout.length) : "";
  const marker = `${checkout}/.git`;
  const installedIn = encoded ? workspace : undefined;
  if ((await $.fs.stat(marker)).kind === "dir") return { gitFolder: marker, part, installedIn };
  const entry = await resolvePath($, await readPointer($, marker));
  if (!parentOf(entry).endsWith("/worktrees") || (await readWorktree($, entry)) !== checkout) return undefined;
  const gitFolder = parentOf(parentOf(entry));
  return gitFolder === `${home}/.git` ? undefined : { gitFolder, part, installedIn };
}

// Returns the project's repository. A failure is not kept, because the gate may only be down or still starting.
function getRepository($) {
  return (repository ??= findRepository($).catch((error) => {
    repository = undefined;
    throw error;
  }));
}

// Reads git's files instead of running git, because this happens before each call.
async function listWorktrees($) {
  const { gitFolder } = (await getRepository($)) ?? {};
  if (!gitFolder) return [];
  const entries = await $.fs.list(`${gitFolder}/worktrees`).catch(() => []);
  if (entries.length === 0) return [];
  const read = ({ name }) => readWorktree($, `${gitFolder}/worktrees/${name}`).catch(() => undefined);
  const names = entries.map(({ name }) => name).join("/");
  if (worktrees?.names !== names) worktrees = { names, folders: Promise.all(entries.slice(0, FOLDERS_MAX).map(read)) };
  const linked = await worktrees.folders;
  const main = gitFolder.endsWith("/.git") ? parentOf(gitFolder) : undefined;
  return [main, ...linked].filter(Boolean);
}

async function listWorkspaces($) {
  const checkouts = await listWorktrees($);
  const part = (await getRepository($))?.part;
  return checkouts.map((folder) => folder + part);
}

async function readProjectFolders($) {
  const sources = [await $.settings.read({ source: "project" }), await $.settings.read({ source: "local" })];
  return sources.flatMap((settings) => settings?.permissions?.additionalDirectories ?? []);
}

// Returns the folders that the user has added. `known` are those that counted until now.
async function readAddedFolders($, known, changedAtMs) {
  if (!(await findHook($))) return [];
  const { transcriptPath } = await $.session.info();
  const isWritten = () => $.fs.stat(transcriptPath).then(({ mtimeMs }) => mtimeMs > changedAtMs, () => false);
  while (Date.now() < changedAtMs + TRANSCRIPT_LAG_MS && !(await isWritten())) await $.clock.sleep(20);
  const line = await runShell($, "/", 'grep -a -e "$1" -- "$2" | tail -n 1', [ENVIRONMENT_ROW, transcriptPath]);
  const row = JSON.parse(line || "{}");
  const folders = row.attachment?.snapshot?.additionalWorkingDirectories ?? [];
  // The model can bring other settings files with `git switch`, and Claude Code reloads them.
  const hasNewSettings = (await readProjectFolders($)).some((folder) => !projectFoldersAtStart.includes(folder));
  return folders.filter((folder) => !hasNewSettings || known.includes(folder) || foldersFromCommand.has(folder));
}

// Tells the hooks the further folders of the workspace. A folder that cannot be confirmed is left out.
async function announceFolders($) {
  if (foldersChangedAtMs !== undefined) {
    const changedAtMs = foldersChangedAtMs;
    if (Date.now() > changedAtMs + TRANSCRIPT_LAG_MS) foldersChangedAtMs = undefined; // or else the next call looks again
    addedFolders = addedFolders.then((known) => readAddedFolders($, known, changedAtMs)).catch(() => []);
  }
  const folders = new Set([...(await addedFolders), ...(await listWorkspaces($).catch(() => []))]);
  const words = [...folders].filter((folder) => folder.isWellFormed()).map(encodeURIComponent);
  while (words.join(" ").length > FOLDERS_CHARS_MAX) words.pop();
  await $.env.set("SLUICEGATE_FOLDERS", words.join(" "));
}

// Returns what the model may read of a text. Throws if the text cannot be reviewed.
async function review($, text, fields) {
  if (!text) return text;
  return (await ask($, "Attachment", { text, ...fields })).text ?? text;
}

// Returns the texts of a message's block that no hook has reviewed.
function findUnreviewedTexts(block) {
  if (block.type === "text") return [block.text];
  if (block.type !== "tool_result") return [];
  const parts = Array.isArray(block.content) ? block.content.map((part) => part.text ?? "") : [block.content ?? ""];
  const result = parts.join("\n");
  // Claude Code appends attachments to a result. One of them may say that the hook that reviews the result has failed.
  const [output, ...attachments] = result.split("<system-reminder>");
  const hasHookFailed = attachments.some((text) => /^\s*PostToolUse:\S+ hook (?!additional context)/.test(text));
  return hasHookFailed ? [output, ...attachments] : attachments;
}

// Returns the texts that Claude Code has added to a conversation since the model last answered.
async function findNewContext($, agentId) {
  const messages = await $.session.messages({ as: "api", agentId });
  // The agents of a `Workflow` cannot be read. A draft lets that tool wait for a person, because it is not reviewed.
  if (!Array.isArray(messages)) return [];
  const isAnswer = ({ role, content }) => role === "assistant" && !content[0]?.text?.startsWith(UNREVIEWED_CONTEXT);
  const newMessages = messages.slice(messages.findLastIndex(isAnswer) + 1).filter(({ role }) => role !== "assistant");
  const texts = newMessages.flatMap(({ content }) => content.flatMap(findUnreviewedTexts));
  if (texts.length === 0) return [];
  // This form of the conversation has only what the user sees, so it tells the user's prompts from added texts.
  const prompts = (await $.session.messages({ agentId })).filter(({ role }) => role === "user");
  return texts.filter((text) => text.trim() && !prompts.some((prompt) => prompt.text.includes(text.trim())));
}

// Answers in place of the model, so that no request is sent. The user reads this text, or else the subagent's parent.
function* endTurn(step, text) {
  yield { kind: "text", index: 0, text };
  yield { kind: "stop", stopReason: "end_turn", usage: null };
  return { turnId: step.turnId, index: step.index, answer: text, toolUses: [], stopReason: "end_turn", usage: null };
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

// Returns the verdict of the user's own rules for a command that the hook has put inside or outside the sandbox.
// The guard line must not hide a command from a rule, and letting a command out must not add a prompt or skip one.
async function checkAsWritten($, check, verdict) {
  const { dangerouslyDisableSandbox, ...input } = check.input;
  const isGuarded = input.command?.startsWith(GUARD);
  const isLetOut = letOutCalls.delete(check.tool_use_id) && verdict.reason === LEAVING_REASON && !verdict.hook;
  if (verdict.decision === "deny" || !(isGuarded || isLetOut)) return verdict;
  if (isGuarded) input.command = input.command.slice(GUARD.length);
  const asWritten = await $.tool.check({ tool: "Bash", input });
  if (asWritten.decision === "deny") return asWritten;
  if (isGuarded) return verdict.decision === "allow" && asWritten.rule ? asWritten : verdict;
  return asWritten.decision === "allow" ? asWritten : verdict;
}

// Returns an absolute path without symlinks, also for a file that does not exist yet. Throws for a broken symlink.
async function resolveNewPath($, path) {
  const real = await resolvePath($, path || "/").catch(() => undefined);
  if (real) return real;
  const [parent, name] = [await resolveNewPath($, parentOf(path)), path.slice(path.lastIndexOf("/") + 1)];
  const entries = (await $.fs.exists(parent)) ? await $.fs.list(parent) : [];
  if (name === ".." || entries.some((entry) => entry.name === name)) throw new Error("the path cannot be resolved");
  return `${parent.replace(/\/$/, "")}/${name}`;
}

function isConfined(settings) {
  return settings?.sandbox?.enabled && settings.permissions?.allow?.includes(GUARD_RULE);
}

// Returns a function that says whether a path matches one of the globs, in which no wildcard matches a slash.
function matchAny(globs, flags) {
  const translate = (sign) => ({ "*": "[^/]*", "?": "[^/]" })[sign] ?? (sign.length > 1 ? sign : `\\${sign}`);
  const sources = globs.map((glob) => glob.replace(/\[[\w.-]+\]|[\\^$.*+?()[\]{}|]/g, translate));
  const pattern = new RegExp(`^(${sources.join("|")})$`, flags);
  return (path) => pattern.test(path);
}

// Returns whether a path has content that the sandbox would show. The search lists a symlink to a folder like a file.
async function hasVisibleContent($, path, isSkipped) {
  const stat = isSkipped(path) ? undefined : await $.fs.stat(path, { resolve: true }).catch(() => undefined);
  return (stat?.kind === "dir" || (stat?.kind === "file" && stat.size > 0)) && !isSkipped(stat.realPath);
}

// Returns the files of a checkout that match a pattern of secrets, unless they are skipped or git has their content.
async function findUncommitted($, folder, patterns, isSkipped) {
  const found = (await runShell($, folder, SCRIPTS.find, patterns)).split("\0");
  if (found.pop() !== "done") throw new Error(`the search in ${folder} has not finished`);
  const paths = found.map((name) => folder + name.slice(".".length));
  // The sandbox cannot apply its patterns in such a folder either, and a script could still open the files in it.
  const closed = paths.find((path) => path.endsWith("/"));
  if (closed !== undefined) throw new Error(`${closed} cannot be listed; allow that with chmod u+rx`);
  // Claude Code decodes such a name with a replacement character, so neither this mod nor the sandbox finds the file.
  const odd = paths.find((path) => path.includes("\uFFFD"));
  if (odd !== undefined) throw new Error(`the name ${odd} is not valid UTF-8; rename it`);
  const areVisible = await Promise.all(paths.map((path) => hasVisibleContent($, path, isSkipped)));
  const files = paths.filter((_, at) => areVisible[at]);
  const words = files.length === 0 ? [] : (await runShell($, folder, SCRIPTS.lookUp, files)).split("\n");
  return files.filter((_, at) => words[at] !== "committed" && words[at] !== "known");
}

// Returns the project's secrets that this session's sandbox does not hide, because they are newer than its settings.
// `sandbox_secrets.py` hides each of them at the next installation.
async function findExposedSecrets($, settings) {
  const watch = isConfined(settings) && settings.env?.SLUICEGATE_HIDDEN_FILES;
  if (!watch) return [];
  const { folder: main, patterns, examples } = JSON.parse(watch);
  const [checkouts, root, cwd] = [await listWorktrees($), await $.session.root(), await $.session.cwd()];
  if (!isWithin(startFolder, main) && !checkouts.includes(main)) return []; // `--settings` applies to other projects too
  // Relative entries count only while it is certain where they start.
  const anchor = (entry) => (root === startFolder ? entry.replace(/^\.(?=\/)/, () => root) : entry);
  const isHidden = matchAny((settings.sandbox.filesystem?.denyRead ?? []).map(anchor));
  const isExample = matchAny(examples, "i");
  const isCovered = (path) => path !== "" && (isHidden(path) || isCovered(parentOf(path)));
  const isSkipped = (path) => isCovered(path) || isExample(path.slice(path.lastIndexOf("/") + 1));
  const isInUse = (folder) => folder && (isWithin(folder, main) || isWithin(root, folder) || isWithin(cwd, folder));
  const folders = new Set([main, (await getRepository($))?.installedIn, ...checkouts].filter(isInUse));
  const search = async (folder) => ((await $.fs.exists(folder)) ? findUncommitted($, folder, patterns, isSkipped) : []);
  return [...new Set((await Promise.all([...folders].map(search))).flat())];
}

function refuseUnsearched(error) {
  return { deny: `This call has not run, because the search for secrets has failed: ${error.message}. Tell the user.` };
}

// Returns a refusal if a command would run in a sandbox that leaves a secret readable.
async function refuseIfExposed($, tool, input) {
  if (!COMMAND_TOOLS.includes(tool) || (tool === "Bash" && input.dangerouslyDisableSandbox === true)) return undefined;
  const settings = await $.settings.read({});
  const files = await findExposedSecrets($, settings);
  if (files.length === 0) return undefined;
  const folder = (await getRepository($))?.installedIn ?? JSON.parse(settings.env.SLUICEGATE_HIDDEN_FILES).folder;
  const reason =
    `This command has not run, because the sandbox does not hide ${files.slice(0, NAMED_FILES_MAX).join(", ")}, which ` +
    `may hold a secret. Ask the user to run \`sluicegate hooks install --confine\` again in ${folder}, ` +
    "or to `git add` the file if it belongs in git.";
  $.ui.log(reason);
  return { deny: reason };
}

// Returns the globs for an entry of `denyRead`. Ripgrep's globs start at the searched folder, so in `/shop/apps`, the
// entry `/shop/*/*/.env` becomes `/*/.env`.
function toSearchGlobs(entry, folder) {
  if (entry.startsWith("./")) return [`**${entry.slice(1)}`];
  const [parts, start] = [entry.split("/"), folder.replace(/\/$/, "").split("/")];
  const isBelow = parts.length > start.length && start.every((name, at) => name === parts[at] || /[*?]/.test(parts[at]));
  return isBelow ? [`/${parts.slice(start.length).join("/")}`] : [];
}

// Grep runs outside the sandbox, and Claude Code's `ask` rules do not apply to the files that it comes across. This adds
// the hidden files as exclusions, after the gate has judged the call. If a person decides the call, the gate's answer
// has its arguments, and they stay as they are.
async function excludeHiddenFiles($, call, answer) {
  const settings = await $.settings.read({});
  if (answer.deny !== undefined || answer.updatedInput || !isConfined(settings)) return answer;
  const { tool, tool_use_id, agentId, consent, requestMeta, ...input } = call;
  const folder = input.path || (await $.session.cwd());
  const exposed = (await findExposedSecrets($, settings)).map((file) => file.replace(/[[\]\\]/g, "?"));
  const globs = [...(settings.sandbox.filesystem?.denyRead ?? []), ...exposed].flatMap((entry) => toSearchGlobs(entry, folder));
  const exclusions = globs.map((glob) => `!${glob.replace(/[\s,{}]/g, "?")}`); // Grep splits at these signs
  return { ...answer, updatedInput: { ...input, glob: [input.glob ?? "", ...exclusions].join(" ") } };
}

// The tools for files run outside the sandbox, and a confined script can create a symlink to any file. In a confined
// project, a call therefore gets the real path, which is then what the gate judges.
async function withRealPath($, call) {
  const key = { NotebookEdit: "notebook_path", Grep: "path", Glob: "path" }[call.tool] ?? "file_path";
  if (!call[key] || !isConfined(await $.settings.read({}))) return call;
  const home = await $.env.get("HOME");
  const path = call[key].trim().replace(/^~(?=\/|$)/, () => home);
  if (!path.startsWith("/") && call.agentId) throw new Error("a subagent's working folder is unknown");
  const real = await resolveNewPath($, path.startsWith("/") ? path : `${await $.session.cwd()}/${path}`);
  if (real !== real.trim()) throw new Error("Claude Code would trim the path, and so open another file");
  if (real === call[key]) return call;
  // The user's own rule may name the symlink, and must keep its effect.
  const { tool, tool_use_id, agentId, consent, requestMeta, ...input } = call;
  const asWritten = await $.tool.check({ tool, input });
  return asWritten.rule && asWritten.decision !== "allow" ? call : { ...call, [key]: real };
}

// After an error in a hook, Claude Code would give the model the original text. Each `catch` prevents that.
export function register(on) {
  on("session.start", async ($, event, next) => {
    startFolder ??= event.cwd;
    await announce($); // A command with `context: fork` runs the prompt's hook before `prompt.submit`.
    projectFoldersAtStart ??= await readProjectFolders($);
    foldersChangedAtMs = 0; // A deferred call goes on without a prompt, in the folders of the earlier run.
    await announceFolders($);
    return next(event);
  });

  on("classic.SessionStart", ($, event, next) => {
    hasSeenHookEvents = canChangeContext = true;
    return next(event);
  });

  on("prompt.submit", async ($, event, next) => {
    canChangeContext = false;
    await announce($);
    foldersChangedAtMs = Date.now();
    worktrees = undefined;
    return next(event);
  });

  on("classic.DirectoryAdded", ($, event, next) => {
    foldersFromCommand.add(event.directory);
    return next(event);
  });

  on("tool.call", async ($, call, next) => {
    await announceFolders($);
    return next(call);
  });

  // The variable would outlive this mod if a reload drops it. A mod that is loaded again sets the variable again.
  on("command.run", async ($, event, next) => {
    if (RELOADING_COMMAND.test(event.command)) await $.env.set("SLUICEGATE_MOD", undefined);
    else await announce($);
    return next(event);
  });

  on("classic.UserPromptSubmit", ($, event, next) => {
    hasSeenHookEvents = canChangeContext = true;
    return next(event);
  });

  on("turn.step", async function* ($, step, next) {
    if (foldersChangedAtMs !== undefined && step.index === 0) foldersChangedAtMs = Date.now(); // hooks can take long
    const texts = canChangeContext ? [] : await findNewContext($, step.agentId);
    const answer = texts.length === 0 ? {} : await ask($, "Context", { agent_id: step.agentId, texts });
    return yield* answer.text ? endTurn(step, answer.text) : next(step);
  }).catch(async function* ($, step, next) {
    if (next.called) return yield* next(step);
    $.ui.log(`The context could not be reviewed: ${next.error.message}`);
    return yield* endTurn(step, UNREVIEWED_CONTEXT + proxyAdvice);
  });

  on("tool.call", { tool: FILE_TOOLS }, async ($, call, next) => next(await withRealPath($, call))).catch(
    ($, call, next) => (next.called ? next(call) : { deny: UNRESOLVED_PATH }),
  );

  // Claude Code compares an edit with the file before any hook runs, and tells the model if they do not match.
  on("tool.call", { tool: ["Edit", "MultiEdit", "NotebookEdit"] }, async ($, call, next) => {
    const { tool, tool_use_id, agentId, consent, requestMeta, ...input } = call;
    const fields = { tool_name: tool, tool_use_id, tool_input: input, agent_id: agentId, cwd: await $.session.cwd() };
    const reason = (await ask($, "PreEdit", fields)).hookSpecificOutput?.permissionDecisionReason;
    return reason ? { deny: reason } : next(call);
  }).catch(($, call, next) => (next.called ? next(call) : { deny: UNCHECKED_EDIT }));

  // In an organisation, this mod does not see the gate's answer, which says whether a command stays in the sandbox.
  on("tool.call", { tool: COMMAND_TOOLS }, async ($, call, next) => {
    const refusal = canChangeContext ? undefined : await refuseIfExposed($, call.tool, call);
    return refusal ?? next(call);
  }).catch(($, call, next) => (next.called ? next(call) : refuseUnsearched(next.error)));

  on("classic.PreToolUse", async ($, call, next) => {
    const answer = await next(call);
    if (call.tool === "Grep") return excludeHiddenFiles($, call, answer).catch(refuseUnsearched);
    if (answer.deny !== undefined) return answer;
    const refusal = await refuseIfExposed($, call.tool, answer.updatedInput ?? call).catch(refuseUnsearched);
    if (refusal) return refusal;
    if (letOutCalls.size >= LET_OUT_MAX) letOutCalls.clear();
    if (!answer.updatedInput?.dangerouslyDisableSandbox) return answer;
    if (answer.ask === undefined) letOutCalls.add(call.tool_use_id);
    // The prompt for such a command may show only Claude Code's own reason.
    else for (const line of answer.ask.split("\n")) $.ui.log(line);
    return answer;
  });

  on("tool.check", { tool: "Bash" }, async ($, check, next) => checkAsWritten($, check, await next(check)));

  on("prompt.attachment", async ($, event, next) => {
    if (event.type === "environment") foldersChangedAtMs = Date.now();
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
