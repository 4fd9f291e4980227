import type { CallOptions, Client, Lookup } from "./index.js";

export interface GateOptions<Name extends PropertyKey> {
  /** The id of the conversation. With it and the same messages, a repeated call is the same job, and runs once. */
  runId: string;
  /** The topic of each tool. Default: `job.GROUP.NAME`, in lower case. */
  topics?: Partial<Record<Name, string>>;
  /** The tools that stay outside the gate. */
  ungated?: readonly Name[];
  /** The tools without `execute` that a worker runs. */
  workers?: readonly Name[];
  /** The constraints that each tool keeps. It finds them as `constraints` in the second argument of `execute`. */
  enforces?: Partial<Record<Name, readonly string[]>>;
  /** The lookup of each tool. The tool finds its answer as `facts` in the second argument of `execute`. */
  lookups?: Partial<Record<Name, Lookup>>;
  /**
   * After so many seconds the model gets the job's id, and can ask again with the added tool `sluicegate_check`.
   * Default: a call waits until a person decides or the request expires.
   */
  waitSec?: number;
  /** Abort it when the conversation is over: that withdraws the jobs that these tools have left waiting. */
  signal?: AbortSignal;
  /** Gets the errors of the agent API, of which the model reads only `messageOf`. Default: `console.error`. */
  onError?: (error: unknown) => void;
  fields?: CallOptions["fields"];
  client?: Client;
}

/**
 * Tools of the Vercel AI SDK, behind the gate. A tool's result is its reviewed output; of a tool that streams, the last
 * one. Its own error is thrown, after review. Anything else is a tool error with a text for the model. The tools of a
 * run that starts inside a tool are gated too, by their own names.
 * Throws for a tool without `execute` that is neither `ungated` nor in `workers`: the provider or your application
 * answers it, and no wrapper can hold that.
 */
export function gated<Tools extends Record<string, object>>(
  group: string,
  tools: Tools,
  options: GateOptions<keyof Tools>,
): Tools;
