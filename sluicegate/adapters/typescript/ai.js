// The wrapper for the Vercel AI SDK; ai.d.ts documents it. It imports nothing of the SDK.

import { AsyncLocalStorage } from "node:async_hooks";
import { describeCall, enclose, openScope } from "./background.js";
import { Client, ClientError, messageOf, ok, textOf } from "./index.js";

const CHECK = "sluicegate_check";
const TRIES_MAX = 100;
// What stands for a binary part that review has removed.
const NO_CONTENT = /^(\[|W1JFREFDVEVEXQ==$)/;
const HANDLE = {
  type: "object",
  properties: { job_id: { type: "string" } },
  required: ["job_id"],
  additionalProperties: false,
};
// A Standard Schema, which the SDK takes like one of zod.
const HANDLE_SCHEMA = {
  "~standard": {
    version: 1,
    vendor: "sluicegate",
    validate: (value) => (typeof value?.job_id === "string" ? { value } : { issues: [{ message: "give `job_id`" }] }),
    jsonSchema: { input: () => HANDLE, output: () => HANDLE },
  },
};

// While a tool runs: how its gate takes the tools of a sub-agent.
const delegation = new AsyncLocalStorage();
// The function behind each `execute` that was made here; null for one that `gated` has returned.
const originals = new WeakMap();
// The `functionId` of a run, by the messages of its step: `execute` gets these, but not the name of its agent.
const agentNames = new WeakMap();
const describe = (call = {}) => describeCall(call, agentNames.get(call.messages));

// The SDK tells every integration the tools of each run that starts, and takes no refusal. So the tools of a run inside
// a tool are changed in place. Where no gate is around them, they go on working as before.
(globalThis.AI_SDK_TELEMETRY_INTEGRATIONS ??= []).push({
  onStart({ tools }) {
    const outer = delegation.getStore();
    for (const name of Object.keys((outer && tools) || {})) gateInPlace(tools, name) || outer.escaped(name);
  },
  onToolCallStart({ messages, functionId }) {
    agentNames.set(messages, functionId);
  },
});

// Whether the tool now passes the gate whenever it runs inside a gated tool, or needs none.
function gateInPlace(tools, name) {
  const tool = tools[name];
  if (originals.has(tool.execute) || !tool.execute) return !!tool.execute || !isProviderTool(tool);
  const original = tool.execute.bind(tool);
  const execute = (input, call) => (delegation.getStore()?.gate(name, original) ?? original)(input, call);
  originals.set(execute, original);
  const changes = { execute, ...withoutBrokenMedia(tool) };
  const isChanged = Object.entries(changes).every(([key, value]) => Reflect.set(tool, key, value));
  return isChanged || Reflect.set(tools, name, { ...tool, ...changes });
}

export function gated(group, tools, options = {}) {
  const { runId, topics = {}, ungated = [], workers = [], enforces = {}, lookups = {}, waitSec = Infinity, signal } = options;
  // If this removed option were ignored, the tools would run as the agent in the environment, under its policy.
  if (options.door) throw new ClientError("settings", "the option `door` no longer exists; rename it to `client`");
  const { client = new Client(), onError = console.error } = options;
  if (!runId) throw new ClientError("settings", "give `runId`, the id of the conversation");
  const fields = { correlation_id: runId, ...options.fields };
  const names = Object.keys(tools).filter((name) => !ungated.includes(name));
  const functionOf = (name) => originals.get(tools[name].execute) ?? tools[name].execute?.bind(tools[name]);
  const topicOf = (name) => topics[name] ?? `job.${toTopicSegment(group)}.${toTopicSegment(name)}`;
  // An id says whose job it is: the model must not run one tool with the permission of another.
  const prefixOf = async (name) => `ai-${await digest(runId, name, topicOf(name))}-`;
  const waiting = new Set();
  const inputs = new Map(); // by handle, for `toModelOutput`
  const notices = new Map(); // by the id of the tool call, for `toModelOutput`
  const withdraw = (jobId) => client.withdraw(jobId).catch((error) => error.code === "too_late" || onError(error));
  signal?.addEventListener("abort", () => waiting.forEach(withdraw));

  // Run a tool so that the tools of any sub-agent in it are gated too. A gated tool has its `background` already.
  function delegating(execute, input, call, background) {
    const escaped = [];
    const outer = {
      gate: (name, original) => (ungated.includes(name) ? undefined : gate(name, original, crypto.randomUUID())),
      escaped: (name) => ungated.includes(name) || escaped.push(name),
    };
    const checked = (output) => {
      if (!escaped.length) return output;
      const advice = "it is frozen, or the provider runs it; remove it, or name it in `ungated`";
      const error = new ClientError("settings", `a sub-agent had the tool \`${escaped[0]}\` without the gate: ${advice}`);
      onError(error);
      throw error;
    };
    const scope = background && openScope(background);
    const inside = (work) => delegation.run(outer, () => (scope ? scope.run(work) : work()));
    const result = inside(() => execute(input, call));
    if (!result?.[Symbol.asyncIterator]) return Promise.resolve(result).then(checked).finally(scope?.close);
    const outputs = result[Symbol.asyncIterator]();
    const closeAtEnd = (item) => (item.done && scope?.close(), item);
    const next = () => inside(() => outputs.next()).then(closeAtEnd).then(checked);
    return { [Symbol.asyncIterator]: () => ({ next, return: (value) => outputs.return?.(value) ?? { done: true } }) };
  }

  // `ask` is the agent API's `call` or `resume`. A sub-agent has no tool to check on a call, so its job is withdrawn.
  async function outputOf(name, execute, call, ask, isNested) {
    const ended = AbortSignal.any([signal, call.abortSignal].filter(Boolean));
    const run = (input, { constraints, facts, signal }) =>
      last(delegating(execute, input, { ...call, constraints, facts, abortSignal: signal }));
    let status;
    try {
      const lookup = Object.hasOwn(lookups, name) ? lookups[name] : undefined;
      const more = { waitSec, enforces: enforces[name], lookup, signal: ended };
      status = await enclose(describe(call), () => ask(execute && run, more));
      if (isNested && !status.done) status = await client.withdraw(status.job_id).catch(() => status);
    } catch (error) {
      if (ended.aborted) throw ended.reason;
      onError(error);
      throw new Error(messageOf(error));
    }
    waiting.delete(status.job_id);
    notices.delete(call.toolCallId); // some providers use an id again
    if (status.notice) notices.set(call.toolCallId, status.notice);
    if (ok(status)) return status.output;
    if (status.notice && status.error instanceof Error) Reflect.set(status.error, "message", `${status.error.message}\n${status.notice}`);
    if ("error" in status) throw status.error;
    if (status.done || isNested || waitSec === Infinity) throw new Error(textOf(status));
    waiting.add(status.job_id);
    call.abortSignal?.addEventListener("abort", () => withdraw(status.job_id));
    throw new Error(`${status.message} To check, call ${CHECK} with the job_id ${status.job_id}`);
  }

  // A sub-agent begins again in each run of its tool, so its calls have a `nestedId` that is new each time.
  function gate(name, execute, nestedId) {
    return async (input, call = {}) => {
      // Some providers number the calls of each answer from 0, so their id alone is not enough.
      const firstId = (await prefixOf(name)) + (await digest(nestedId ?? call.toolCallId, call.messages?.length, input));
      async function ask(run, more) {
        for (let number = 1; ; number++) {
          const jobId = number > 1 ? `${firstId}.${number}` : firstId;
          const status = await client.call(topicOf(name), input, run, { ...more, jobId, fields });
          if (!status.done) inputs.set(jobId, input);
          // A call that an earlier run has interrupted is a new job, unless it may have taken effect.
          if (!status.interrupted || status.has_run === null || status.permittedHere || number === TRIES_MAX) return status;
        }
      }
      return outputOf(name, execute, call, ask, !!nestedId);
    };
  }

  function wrap([name, tool]) {
    if (tool.execute) gateInPlace(tools, name); // for a tool that calls another one's `execute` itself
    const original = functionOf(name);
    if (!names.includes(name) && !original) return [name, tool];
    if (isProviderTool(tool) && !original) {
      throw new ClientError("settings", `the provider runs \`${name}\` itself; remove it, or name it in \`ungated\``);
    }
    if (!original && !workers.includes(name)) {
      const advice = "name it in `ungated` if your application answers it, or in `workers` if a worker runs it";
      throw new ClientError("settings", `the tool \`${name}\` has no \`execute\`; ${advice}`);
    }
    const execute = names.includes(name) ? gate(name, original) : (input, call) => delegating(original, input, call, describe(call));
    originals.set(execute, null);
    return [name, { ...tool, execute, toModelOutput: (given) => modelOutputOf(tool, given) }];
  }

  // What the model reads of an output: what the tool or the SDK makes of it, and then the agent API's notice.
  async function modelOutputOf(tool, given) {
    const { output, toolCallId } = given;
    const plain = { type: typeof output === "string" ? "text" : "json", value: output ?? null };
    const read = tool?.toModelOutput ? await withoutBrokenMedia(tool).toModelOutput.call(tool, given) : plain;
    const notice = notices.get(toolCallId);
    if (!notice) return read;
    if (read.type === "content") return { ...read, value: [...read.value, { type: "text", text: notice }] };
    const text = typeof read.value === "string" ? read.value : JSON.stringify(read.value);
    return { type: read.type.startsWith("error") ? "error-text" : "text", value: `${text}\n${notice}` };
  }

  async function nameOf(jobId) {
    for (const name of names) if (jobId.startsWith(await prefixOf(name))) return name;
    throw new Error("This conversation has no call with this job_id.");
  }

  async function check({ job_id }, call) {
    const name = await nameOf(job_id);
    const remembering = (run) => (input, more) => (inputs.set(job_id, input), run(input, more));
    const resume = (run, more) => client.resume(job_id, run && remembering(run), { ...more, topic: topicOf(name) });
    return outputOf(name, functionOf(name), call, resume);
  }

  // What the model reads of a check is what it would have read of the tool itself.
  async function toModelOutput({ input: { job_id }, output, ...more }) {
    const tool = tools[await nameOf(job_id).catch(() => undefined)];
    return modelOutputOf(tool, { ...more, input: inputs.get(job_id) ?? {}, output });
  }

  originals.set(check, null);
  const description = "Go on with a call that had to wait, and get its result. It never runs a call twice.";
  const added = waitSec === Infinity ? {} : { [CHECK]: { description, inputSchema: HANDLE_SCHEMA, execute: check, toModelOutput } };
  return { ...Object.fromEntries(Object.entries(tools).map(wrap)), ...added };
}

const isProviderTool = (tool) => tool.type?.startsWith("provider");

// Providers reject a whole request if a picture in it is broken.
function withoutBrokenMedia({ toModelOutput: original }) {
  const usable = (part) => (NO_CONTENT.test(part.data) ? { type: "text", text: "[REDACTED]" } : part);
  async function toModelOutput(...given) {
    const output = await original.apply(this, given);
    return output.type === "content" ? { ...output, value: output.value.map(usable) } : output;
  }
  return original ? { toModelOutput } : {};
}

// As `topic_word` in sluicegate/files/names.py.
function toTopicSegment(name) {
  const [head, ...rest] = name.split(/[^\0-\x7f]+/);
  if (rest.length) {
    let code = 0xcbf29ce484222325n;
    for (const char of name) code = BigInt.asUintN(64, (code ^ BigInt(char.codePointAt(0))) * 0x100000001b3n);
    name = `${head.slice(0, 24)}_${code.toString(16).padStart(16, "0")}${rest.join("_").slice(-24)}`;
  }
  return name.replace(/[^\w-]/gu, "_").replace(/^(?![a-z0-9])/i, "x").toLowerCase();
}

async function digest(...parts) {
  const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(JSON.stringify(parts, (_, value) => (typeof value === "bigint" ? `${value}n` : value))));
  return Array.from(new Uint8Array(hash, 0, 10), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

// Earlier outputs of a tool that streams are dropped, because nobody reviews them.
async function last(result) {
  if (!result?.[Symbol.asyncIterator]) return result;
  let output;
  for await (const item of result) output = item;
  return output;
}
