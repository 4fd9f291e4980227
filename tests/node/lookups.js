// One call with a lookup of the application, for tests/adapters/test_lookups.py. It prints what the model has read.

import { generateText, jsonSchema, stepCountIs, tool } from "ai";
import { Client, textOf } from "sluicegate";
import { gated } from "sluicegate/ai";
import { scripted } from "./yours.js";

const { input, jobId, fails } = JSON.parse(process.argv[2]);
const topic = "job.own.refund";
async function lookUp({ payload }) {
  if (fails) throw new Error("the database is down");
  return { amount_usd: payload.amount, tier: "gold" };
}
const execute = ({ amount }, { facts }) => `paid ${amount} on ${facts.amount_usd} ${facts.tier}`;

if (jobId) {
  const client = new Client();
  client.lookup("job.own.*", lookUp);
  console.log(textOf(await client.resume(jobId, execute, { topic })));
} else {
  const refund = tool({ inputSchema: jsonSchema({ type: "object" }), execute });
  const tools = gated("own", { refund }, { runId: input.order, waitSec: 0, lookups: { refund: lookUp } });
  const { text } = await generateText({ model: scripted(["refund", input]), tools, prompt: "go", stopWhen: stepCountIs(2) });
  console.log(JSON.parse(text)[0]);
}
