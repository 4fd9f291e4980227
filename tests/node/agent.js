// An agent for tests/broker/test_typescript.py. It prints each run of a tool, and at last what the model has read.

import { writeSync } from "node:fs";
import { generateText, stepCountIs, tool } from "ai";
import { Door } from "sluicegate";
import { gated } from "sluicegate/ai";
import { z } from "zod";
import { scripted } from "./yours.js";

const { calls, group = "refund", door, closes, ...options } = JSON.parse(process.argv[2]);
const effects = {
  echo: (input) => input,
  die: () => process.kill(process.pid, "SIGKILL"),
  fail: (input) => Promise.reject(new Error(input.text)),
  large: () => "x".repeat(3_000_000),
  circle: (input) => Object.assign(input, { input }),
  half: () => "\ud800",
  async *stream(input) {
    yield "early";
    yield input.text;
  },
};
const any = tool({
  inputSchema: z.looseObject({}),
  execute(input) {
    writeSync(1, `${JSON.stringify(input)}\n`);
    return effects[input.effect ?? "echo"](input);
  },
});

const [cancelled, closed] = [new AbortController(), new AbortController()];
process.on("SIGTERM", () => cancelled.abort());
const own = { read: any, pay: any, delete: any, export: any };
const tools = gated(group, own, { ...options, door: new Door(door), signal: closed.signal });
const run = { model: scripted(...calls), tools, prompt: "go", stopWhen: stepCountIs(20) };
console.log((await generateText({ ...run, abortSignal: cancelled.signal })).text);
if (closes) closed.abort();
