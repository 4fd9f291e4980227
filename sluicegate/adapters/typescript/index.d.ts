/** `JobStatus` in the agent API's OpenAPI document explains each state. */
export type State =
  | "checking" | "paused" | "waiting" | "queued" | "ready" | "permitted" | "running" | "output_held"
  | "succeeded" | "failed" | "denied" | "expired" | "withdrawn" | "lapsed" | "unknown";

/** The status of a job. For the model, use `textOf`. */
export interface Status {
  /** The handle of the job, in any process. */
  job_id: string;
  state: State;
  done: boolean;
  /** For the model: what is so, and what it may do next. */
  message: string;
  /** For the model, besides the output: that a reviewer has changed the call, or that it has joined another. */
  notice: string | null;
  /** Once the job has ended: whether the tool was called. Null means that it may have been. */
  has_run: boolean | null;
  /** For your logs, never for the model. */
  reason: string | null;
  run_by: "worker" | "agent" | null;
  payload: unknown;
  constraints: Record<string, unknown> | null;
  /** After review. It has your function's own objects wherever review has changed nothing. */
  output: unknown;
  /** `incomplete`: a binary part or a long text is missing, because only the process that ran the call had it. */
  review: "passed" | "redacted" | "withheld" | "incomplete" | null;
  /** Whether the call was cancelled, or could not keep a constraint. To try it again, submit a new job. */
  interrupted: boolean;
  reviewer_question: string | null;
  /** For the user, never for the model: a question that waits for `confirm`. */
  user_question: string | null;
  /** What your function threw. If review has changed it: an error of its class, with the reviewed fields. */
  error?: unknown;
  /** Whether this very call took the permission. */
  permittedHere?: boolean;
}

/** One kind of action, as a tool definition. */
export interface Tool {
  name: string;
  topic: string;
  description: string;
  input_schema: Record<string, unknown>;
  run_by: "worker" | "agent";
  /** Whether its rules only record. */
  observed: boolean;
}

/** Does the work. A person may have edited `payload`. `signal` aborts with the call, and at `max_runtime_sec`. */
export type Run<Payload> = (
  payload: Payload,
  permission: { constraints: Record<string, unknown>; facts: Facts; signal: AbortSignal },
) => unknown;

/**
 * The facts from your application's lookup on which a job was granted. A fact is null if a person has approved the job
 * although the lookup failed. Facts that a worker has looked up are never included.
 */
export type Facts = Record<string, number | boolean | string | null>;

/** The job whose facts a lookup is asked for. */
export interface LookupCall<Payload = any> {
  jobId: string;
  topic: string;
  /** The arguments as JSON. The model has chosen them, and a reviewer may have edited them. */
  payload: Payload;
  onBehalfOf: string | null;
  /** Whether `onBehalfOf` can be trusted. If not, the agent has only claimed that user. */
  isUserAuthenticated: boolean;
  /** Aborts with the call, and when the gate stops waiting for the answer. */
  signal: AbortSignal;
}

/**
 * Returns the facts that an action with `lookup_by: application` declares, and optionally `details` and `recipient`. If
 * it throws, a person decides. It is called again after an approval, so every process that resumes calls needs it.
 */
export type Lookup<Payload = any> = (call: LookupCall<Payload>) => Record<string, unknown> | Promise<Record<string, unknown>>;

export interface ResumeOptions {
  /** The topic that your function is for. A job of another topic is refused, with the code `id_reused`. */
  topic?: string;
  /** How long to wait for people and workers, in seconds. Default: 30. `Infinity`: until the job ends or expires. */
  waitSec?: number;
  /** The constraints that your function keeps. With another one it does not run, and the job fails. */
  enforces?: readonly string[];
  /** Looks up the facts of this call, instead of the function that `Client.lookup` has registered. */
  lookup?: Lookup;
  /** Aborting it withdraws a job that has not started. */
  signal?: AbortSignal;
}

export interface CallOptions extends Omit<ResumeOptions, "topic"> {
  /**
   * The same id is the same job, which runs once, also after a crash. Without an id, a call joins an identical call of
   * its conversation that is still open, and is otherwise a new job.
   */
  jobId?: string;
  /**
   * Other fields of `POST /v1/jobs`. By default reviewers also get the user's message, the user, the delegating agents
   * and the job within which the call is made. A field that you give wins, and null or `[]` turns the default off.
   */
  fields?: {
    question?: string;
    /** Any JSON, or a function of topic and payload that returns it. Its key `reason` is shown as the agent's reason. */
    context?: ((topic: string, payload: any) => unknown) | {} | null;
    /** From 0 to 1. If a function throws or returns anything else, the job has no confidence. */
    confidence?: number | ((topic: string, payload: any) => number | undefined);
    risk_tags?: string[];
    correlation_id?: string;
    on_behalf_of?: string | null;
    /** The jobs that led to this one, each as `job:AGENT/ID`. Their agents restrict this job too. */
    parents?: string[];
    /** Whether you can ask your user. The status may then have a `user_question`. */
    user_can_confirm?: boolean;
    session?: { request?: string; signed_request?: string; workspace?: string; cwd?: string; more_folders?: string[] } | null;
  };
}

export interface Conversation {
  /** The id of the conversation, without blanks. Jobs have it as `correlation_id`. */
  id?: string;
  /** All that the user has written in it. Leave out what a model, a customer or a pasted mail says. */
  request?: string;
  /** The same as a JWT that your front end has signed for this conversation. */
  signedRequest?: string;
  /** The id of the user. The user of the token, or of a signed request, takes precedence. */
  onBehalfOf?: string;
  /** The folder that the agent works in. */
  workspace?: string;
  /** Further folders of the workspace, such as git worktrees. Never let the model choose one. */
  moreFolders?: string[];
}

/** Passes these on with every call that `run` makes. Each counts only where `actions.yaml` says so. */
export function conversation<T>(about: Conversation, run: () => T): T;

export interface ClientOptions {
  /** Default: SLUICEGATE_URL. Outside this host it must be `https://`. Name your own CA in NODE_EXTRA_CA_CERTS. */
  url?: string;
  /** Default: SLUICEGATE_TOKEN. */
  token?: string;
  /** Seconds of retries after a 429, a 5xx or a lost connection; six times as many for a report. Default: 10. */
  retrySec?: number;
  /** Gives the W3C `traceparent` of the current span, which becomes the parent of a new job's trace. */
  traceparent?: () => string | undefined;
}

/** `code` is one of the agent API's, `settings`, `not_a_door`, or `unreported`: the job has run, so do not repeat it. */
export class ClientError extends Error {
  constructor(code: string, message: string);
  code: string;
}

/** One agent's client. A denial is a status. Methods throw ClientError, or the reason of an aborted signal. */
export class Client {
  constructor(options?: ClientOptions);
  /** Register a lookup for a pattern of topics, in which `*` matches any characters. The first that matches answers. */
  lookup<Payload = any>(topics: string, lookUp: Lookup<Payload>): void;
  /**
   * Submit a job, call `run` if it is permitted, and report what that returns or throws. Leave `run` out if a worker
   * runs the job. If the status is not `done`, give its `job_id` to `resume` later.
   */
  call<Payload>(topic: string, payload: Payload, run?: Run<Payload>, options?: CallOptions): Promise<Status>;
  /** As `call`, for a job that any process of this agent has submitted. Give `topic`, so that `run` gets no other job. */
  resume<Payload>(jobId: string, run?: Run<Payload>, options?: ResumeOptions): Promise<Status>;
  /** Wait, 55 s at most, until a job has ended, is `ready` or has a new question. It changes nothing. */
  get(jobId: string, waitSec?: number): Promise<Status>;
  /** End a job that has not started. Throws `too_late` if it has. */
  withdraw(jobId: string): Promise<Status>;
  /** End a conversation that will not be resumed. Withdraws its jobs that have not started, and gives their ids. */
  endConversation(id: string, options?: { onBehalfOf?: string }): Promise<string[]>;
  /** Report the user's answer to the `user_question` of a job; null if they could not be asked. Then `resume`. */
  confirm(jobId: string, isConfirmed: boolean | null): Promise<Status>;
  /** Answer the `reviewer_question` of a job. */
  answer(jobId: string, answer: unknown): Promise<Status>;
  /** What this agent may ask for. */
  tools(): Promise<{ agent_id: string; tools: Tool[]; patterns: Tool[] }>;
}

/** Whether the job has succeeded and `output` is its reviewed output. */
export function ok(status: Status): boolean;
/** For the model: the reviewed output, or else the message with the reviewed error; and then the notice. */
export function textOf(status: Status): string;
/** For the model: a text instead of an error, whose own text names hosts and limits. */
export function messageOf(error: unknown): string;
