// The wrapper for the Vercel AI SDK; ai.d.ts documents it. It imports nothing of the SDK.

import { Door, DoorError, messageOf, ok, textOf } from "./index.js";

const CHECK = "sluicegate_check";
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

export function gated(group, tools, options = {}) {
  const { runId, topics = {}, ungated = [], enforces = {}, waitSec = Infinity, signal } = options;
  const { door = new Door(), onError = console.error } = options;
  if (!runId) throw new DoorError("settings", "give `runId`, the id of the conversation");
  const fields = { correlation_id: runId, ...options.fields };
  const names = Object.keys(tools).filter((name) => !ungated.includes(name));
  const topicOf = (name) => topics[name] ?? `job.${topicWord(group)}.${topicWord(name)}`;
  // An id says whose job it is: the model must not run one tool with the permission of another.
  const prefixOf = async (name) => `ai-${await digest(runId, name, topicOf(name))}-`;
  const waiting = new Set();
  const withdraw = (jobId) => door.withdraw(jobId).catch((error) => error.code === "too_late" || onError(error));
  signal?.addEventListener("abort", () => waiting.forEach(withdraw));

  // `ask` is the door's `call` or `resume`.
  async function outputOf(name, call, ask) {
    const ended = AbortSignal.any([signal, call.abortSignal].filter(Boolean));
    const run = (payload, { constraints, signal }) =>
      last(tools[name].execute(payload, { ...call, constraints, abortSignal: signal }));
    let status;
    try {
      status = await ask(tools[name].execute && run, { waitSec, enforces: enforces[name], signal: ended });
    } catch (error) {
      if (!ended.aborted) onError(error);
      throw new Error(ended.aborted ? "This call was cancelled." : messageOf(error));
    }
    waiting.delete(status.job_id);
    if (ok(status)) return status.output;
    if (status.done || waitSec === Infinity) throw new Error(textOf(status));
    waiting.add(status.job_id);
    call.abortSignal?.addEventListener("abort", () => withdraw(status.job_id));
    throw new Error(`${status.message} To check, call ${CHECK} with the job_id ${status.job_id}`);
  }

  function gate(name) {
    if (tools[name].type?.startsWith("provider") && !tools[name].execute) {
      throw new DoorError("settings", `the provider runs \`${name}\` itself; remove it, or name it in \`ungated\``);
    }
    async function execute(input, call) {
      // Some providers number the calls of each answer from 0, so their id alone is not enough.
      const jobId = (await prefixOf(name)) + (await digest(call.toolCallId, call.messages.length, input));
      return outputOf(name, call, (run, more) => door.call(topicOf(name), input, run, { ...more, jobId, fields }));
    }
    return [name, { ...tools[name], execute }];
  }

  async function check({ job_id }, call) {
    for (const name of names) {
      if (job_id.startsWith(await prefixOf(name))) {
        return outputOf(name, call, (run, more) => door.resume(job_id, run, more));
      }
    }
    throw new Error("This conversation has no call with this job_id.");
  }

  const description = "Go on with a call that had to wait, and get its result. It never runs a call twice.";
  const added = waitSec === Infinity ? {} : { [CHECK]: { description, inputSchema: HANDLE_SCHEMA, execute: check } };
  return { ...tools, ...Object.fromEntries(names.map(gate)), ...added };
}

// As `topic_word` in schemas/files/names.py.
function topicWord(name) {
  const [head, ...rest] = name.split(/[^\0-\x7f]+/);
  if (rest.length) {
    let code = 0xcbf29ce484222325n;
    for (const letter of name) code = BigInt.asUintN(64, (code ^ BigInt(letter.codePointAt(0))) * 0x100000001b3n);
    name = `${head.slice(0, 24)}_${code.toString(16).padStart(16, "0")}${rest.join("_").slice(-24)}`;
  }
  return name.replace(/[^\w-]/gu, "_").replace(/^(?![a-z0-9])/i, "x").toLowerCase();
}

async function digest(...parts) {
  const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(JSON.stringify(parts)));
  return Array.from(new Uint8Array(hash, 0, 10), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

// Earlier outputs of a tool that streams are dropped, because nobody reviews them.
async function last(result) {
  if (!result?.[Symbol.asyncIterator]) return result;
  let output;
  for await (const each of result) output = each;
  return output;
}
