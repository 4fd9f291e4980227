// For tests/adapters/test_typescript.py: a tool starts a sub-agent with tools that nobody has gated. It prints what ran.

import { generateText, stepCountIs, tool } from "ai";
import { gated } from "sluicegate/ai";
import { z } from "zod";
import { scripted } from "./yours.js";

const { streams, frozen, direct, ...options } = JSON.parse(process.argv[2]);
const ran = [];
const named = (name) => tool({ inputSchema: z.looseObject({}), execute: () => (ran.push(name), name) });
const freeze = frozen ? Object.freeze : (value) => value;
const inner = freeze({ read: freeze(named("read")), delete: freeze(named("delete")) });
const answer = async (tools, ...names) => {
  const model = scripted(...names.map((name) => [name, {}]));
  return (await generateText({ model, tools, prompt: "go", stopWhen: stepCountIs(9) })).text;
};
const invoke = async () => (await inner.read.execute({}), inner.delete.execute({}));
const delegate = direct ? invoke : () => answer(inner, "read", "delete");
async function* stream() {
  yield "working";
  yield await delegate();
}

const list = tool({ inputSchema: z.looseObject({}), execute: streams ? stream : delegate });
const tools = gated("refund", { list, read: inner.read, ...(direct && inner) }, { ...options, onError() {} });
const read = await answer(tools, "list", "read");
const delegated = ran.splice(0);
await delegate();
console.log(JSON.stringify({ delegated, read, outside: ran }));
