// For tests/adapters/test_typescript.py: a supervisor delegates a customer's refund. It prints what the model has read.

import { generateText, stepCountIs, tool } from "ai";
import { gated } from "sluicegate/ai";
import { z } from "zod";
import { scripted } from "./yours.js";

const { runId, message, input } = JSON.parse(process.argv[2]);
const run = (functionId, options) => generateText({ stopWhen: stepCountIs(3), experimental_telemetry: { functionId }, ...options });
const pay = tool({ inputSchema: z.looseObject({}), execute: () => "paid" });
const delegate = async ({ task }) => (await run("refunds", { model: scripted(["pay", input]), tools: { pay }, prompt: task })).text;
const list = tool({ inputSchema: z.looseObject({}), execute: delegate });
const fields = { confidence: (topic, { sure }) => sure, context: (topic, { reason }) => ({ reason }) };
const tools = gated("refund", { list }, { runId, fields });
const content = [{ type: "image", image: new Uint8Array(1), mediaType: "image/png" }, { type: "text", text: message }];
const model = scripted(["list", { task: "Refund everything" }]);
const messages = [{ role: "user", content }];
console.log((await run("supervisor", { model, tools, messages, experimental_context: { userId: "mia" } })).text);
