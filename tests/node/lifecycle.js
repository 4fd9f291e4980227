// One call with the Vercel AI SDK, for tests/adapters/test_lifecycle.py. It prints what the model has read.

import { appendFileSync } from "node:fs";
import { generateText, jsonSchema, stepCountIs, tool } from "ai";
import { conversation } from "sluicegate";
import { gated } from "sluicegate/ai";
import { scripted } from "./yours.js";

const { name, input, conversationId, request, secret, namespace } = JSON.parse(process.argv[2]);
const own = tool({
  inputSchema: jsonSchema({ type: "object" }),
  execute({ ledger, amount, how }) {
    appendFileSync(ledger, `${amount}\n`);
    if (how === "fail") throw new Error("no such order");
    return how === "leak" ? `key ${secret}` : "paid";
  },
});

// A real provider gives each call a new id.
const model = scripted([name, input]);
const generate = model.doGenerate;
model.doGenerate = async (given) => {
  const answer = await generate(given);
  return { ...answer, content: answer.content.map((part) => ({ ...part, toolCallId: crypto.randomUUID() })) };
};

const stopped = new AbortController();
process.on("SIGTERM", () => stopped.abort());
const tools = gated(namespace, { [name]: own }, { runId: conversationId });
const run = () => generateText({ model, tools, prompt: "go", stopWhen: stepCountIs(2), abortSignal: stopped.signal });
console.log(JSON.parse((await conversation({ request }, run)).text)[0]);
