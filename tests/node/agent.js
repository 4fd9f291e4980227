// An agent for tests/adapters/test_typescript.py. It prints each run of a tool, and at last what the model has read.

import { writeSync } from "node:fs";
import { format } from "node:util";
import { generateText, stepCountIs, tool } from "ai";
import { Client } from "sluicegate";
import { gated } from "sluicegate/ai";
import { z } from "zod";
import { scripted } from "./yours.js";

const { calls, group = "refund", api, closes, renders, bare, ...options } = JSON.parse(process.argv[2]);
class Row {
  constructor(text) {
    this.text = text;
  }

  render() {
    return `row ${this.text}`;
  }
}
const effects = {
  echo: (input) => input,
  die: () => process.kill(process.pid, "SIGKILL"),
  fail: (input) => Promise.reject(new Error(input.text)),
  http: ({ text }) => Promise.reject(Object.assign(new Error("status 404"), { config: { headers: { key: text } } })),
  fetch: () => Promise.reject(new Error("HTTP 404", { cause: new Response("gone") })),
  large: () => "x".repeat(3_000_000),
  circle: (input) => Object.assign(input, { input }),
  typed: ({ due, amount, data }) => format(due, amount, data),
  hidden: ({ text }) => new (class { get text() { return text; } })(),
  row: ({ text }) => new Row(text),
  half: () => "\ud800",
  async *stream(input) {
    yield "early";
    yield input.text;
  },
};
const typed = (input) => ({ ...input, due: new Date(input.due), amount: BigInt(input.amount), data: Buffer.from(input.data, "hex") });
const any = tool({
  inputSchema: z.looseObject({}).transform((input) => (input.effect === "typed" ? typed(input) : input)),
  ...(renders && { toModelOutput: ({ input, output }) => ({ type: "text", value: `${input.effect}: ${output.render()}` }) }),
  execute(input) {
    writeSync(1, `${JSON.stringify(input, (_, value) => (typeof value === "bigint" ? String(value) : value))}\n`);
    return effects[input.effect ?? "echo"](input);
  },
});

const [cancelled, closed] = [new AbortController(), new AbortController()];
process.on("SIGTERM", () => cancelled.abort());
const own = { read: any, pay: any, delete: any, export: any, ...(bare && { ask: tool({ inputSchema: any.inputSchema }) }) };
const tools = gated(group, own, { ...options, client: new Client(api), signal: closed.signal });
const run = { model: scripted(...calls), tools, prompt: "go", stopWhen: stepCountIs(20) };
console.log((await generateText({ ...run, abortSignal: cancelled.signal })).text);
if (closes) closed.abort();
