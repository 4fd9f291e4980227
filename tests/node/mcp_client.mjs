// The official MCP client. Its arguments: the settings of one server, and a list of [tool, arguments].
import { Client } from "@modelcontextprotocol/sdk/client/index.js";
import { StdioClientTransport } from "@modelcontextprotocol/sdk/client/stdio.js";

const [server, calls] = process.argv.slice(2).map((text) => JSON.parse(text));
const client = new Client({ name: "test", version: "1" });
await client.connect(new StdioClientTransport(server));
const tools = (await client.listTools()).tools.map((tool) => tool.name);
const results = {};
const progress = [];
for (const [name, given] of calls) {
  const onprogress = (notice) => progress.push(notice.message);
  results[name] = await client.callTool({ name, arguments: given }, undefined, { onprogress });
}
await client.close();
console.log(JSON.stringify({ tools, results, progress }));
