// What a user of the Vercel AI SDK has already: a model, here a scripted one, and a tool.

import { tool } from "ai";
import { MockLanguageModelV3 } from "ai/test";
import { z } from "zod";

/** It makes these calls, one in each answer and all with the same id. Then it says the results that it has read. */
export function scripted(...calls: [string, unknown][]) {
  const usage = {
    inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
    outputTokens: { total: 1, text: 1, reasoning: 0 },
  };
  return new MockLanguageModelV3({
    async doGenerate({ prompt }) {
      const parts = prompt.flatMap((message) => (message.role === "tool" ? message.content : []));
      const read = parts.map((part) => ("output" in part && "value" in part.output ? part.output.value : part));
      const call = calls[read.length];
      return {
        content: call
          ? [{ type: "tool-call", toolCallId: "call_0", toolName: call[0], input: JSON.stringify(call[1]) }]
          : [{ type: "text", text: JSON.stringify(read) }],
        finishReason: { unified: call ? "tool-calls" : "stop", raw: undefined },
        usage,
        warnings: [],
      };
    },
  });
}

export const model = scripted(["pay", { order: "ts-18", amount: 140 }]);

export const pay = tool({
  inputSchema: z.object({ order: z.string(), amount: z.number() }),
  execute: async ({ amount }) => `paid ${amount}`,
});
