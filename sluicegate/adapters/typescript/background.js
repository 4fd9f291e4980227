// What a reviewer needs besides a call's arguments, as in ../background.py. Only the agent API decides what it is worth.

import { AsyncLocalStorage } from "node:async_hooks";

const TEXT_CHARS_MAX = 20_000; // more than the agent API keeps, so that the agent API marks the cut

const enclosing = new AsyncLocalStorage();

// The background of the call in which this code runs; undefined outside any call.
export const getBackground = () => enclosing.getStore()?.background;

// A task that outlives its call may go on to work for other users, so after `close` it has only an empty background.
export function openScope(background) {
  const cell = { background };
  return { run: (work) => enclosing.run(cell, work), close: () => void (cell.background = {}) };
}

export function enclose(background, work) {
  const { run, close } = openScope(background);
  return run(work).finally(close);
}

// The "user" of a sub-agent is another model, so only the outermost agent's message counts as the user's.
export function describeCall({ messages, experimental_context }, agent) {
  const outer = getBackground();
  if (outer && (!messages || messages === outer.step)) return outer; // a tool calls a tool
  const id = experimental_context?.userId;
  const user = ["string", "number", "bigint"].includes(typeof id) ? String(id) : undefined;
  const own = { user: user || outer?.user, agents: [...(outer?.agents ?? []), agent ?? "agent"], step: messages };
  if (!outer) return { ...own, message: textOf(messages?.findLast(({ role }) => role === "user")?.content) };
  const isOtherUser = user && outer.user && user !== outer.user;
  return { ...outer, ...own, message: isOtherUser ? undefined : outer.message };
}

// The `background` of a submission to `url`, without what the call's own fields replace.
export function backgroundOf(url, fields = {}) {
  const background = getBackground();
  if (!background) return undefined;
  const { message, user, agents = [], parent, parentUrl } = background;
  const hasOwnRequest = fields.session === null || fields.session?.request !== undefined;
  return {
    message: hasOwnRequest ? undefined : message?.slice(-TEXT_CHARS_MAX).toWellFormed(),
    user: fields.on_behalf_of === undefined ? user?.toWellFormed() : undefined,
    agents: fields.context !== null && agents.length > 1 ? agents.map((name) => String(name).toWellFormed()) : undefined,
    parent: fields.parents === undefined && url === parentUrl ? parent : undefined, // another gate would deny the job
  };
}

// The fields with the results of those that are functions. They often read what a model has written, so a bad result
// must not fail the call. A missing confidence never makes a decision less strict.
export function evaluateFields(topic, payload, fields) {
  const evaluated = { ...fields };
  for (const name of ["context", "confidence"].filter((name) => typeof fields?.[name] === "function")) {
    try {
      const value = fields[name](topic, payload) ?? undefined;
      const isValid = name === "context" || value === undefined || (typeof value === "number" && value >= 0 && value <= 1);
      if (!isValid) throw new RangeError("a confidence is a number from 0 to 1");
      evaluated[name] = value;
    } catch (error) {
      console.warn(`a call of \`${topic}\` has no \`${name}\`: ${error}`);
      evaluated[name] = undefined;
    }
  }
  return evaluated;
}

function textOf(content) {
  if (!Array.isArray(content)) return typeof content === "string" ? content : undefined;
  return content.flatMap((part) => (part.type === "text" ? [part.text] : [])).join("\n");
}
