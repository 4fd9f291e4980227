// The conformance driver of the TypeScript package; see tests/support/adapters/conformance_typescript.py.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { inspect } from "node:util";
import { generateText, jsonSchema, stepCountIs, tool } from "ai";
import { scripted } from "./yours.js";

const { calls, gate } = JSON.parse(readFileSync(0, "utf8"), (_, value) => (value === "not a number" ? NaN : value));
const describe = (value) => inspect(value, { depth: null, maxArrayLength: null, maxStringLength: null });
const described = (bytes) => `<${bytes.length} bytes ${createHash("sha256").update(bytes).digest("hex").slice(0, 16)}>`;

const seen = [];
for (const { argument, output, attachment, fails, tool: name } of calls) {
  let got = null;
  const media = ({ output: { text, bytes, mediaType } }) => ({
    type: "content",
    value: [{ type: "text", text }, { type: "file-data", data: bytes.toString("base64"), mediaType }],
  });
  const own = tool({
    inputSchema: jsonSchema({ type: "object" }),
    execute({ value }) {
      got = describe(value);
      if (fails) throw new RangeError(output);
      return attachment ? { text: output, mediaType: attachment[0], bytes: Buffer.from(attachment[1], "base64") } : output;
    },
    ...(attachment && { toModelOutput: media }),
  });
  let tools = { [name]: own };
  if (gate) {
    const [{ Client }, { gated }] = await Promise.all([import("sluicegate"), import("sluicegate/ai")]);
    tools = gated(gate.group, tools, { runId: crypto.randomUUID(), client: new Client(gate) });
  }
  const model = scripted([name, { value: argument }]);
  await generateText({ model, tools, prompt: "go", stopWhen: stepCountIs(2) });
  const read = model.doGenerateCalls[1].prompt.at(-1).content[0].output;
  for (const part of read.type === "content" ? read.value : []) part.data &&= described(Buffer.from(part.data, "base64"));
  seen.push([got, describe(read)]);
}
console.log(JSON.stringify(seen));
