// The client of Sluicegate's agent API; index.d.ts documents it. It is JavaScript, so that installing needs no build.

import { AsyncLocalStorage } from "node:async_hooks";
import http from "node:http";
import https from "node:https";
import { text as readText } from "node:stream/consumers";

import { backgroundOf, enclose, evaluateFields, getBackground } from "./background.js";
import { fromJson, restore, toJson } from "./values.js";

const WAIT_SEC = 30;
const POLL_SEC_MAX = 50;
const CHECK_SEC_MAX = 660; // how long a call waits while its job is `checking`; a lookup or a scanner has up to 600 s
const ERROR_CHARS_MAX = 1000;
const ANSWER_SEC_MAX = 15; // how much longer than its `wait_sec` a request may take
const IDLE_MS_MAX = 4000; // how long an unused connection is kept; the agent API closes its own later
const PAUSE_SEC_MAX = 2;
const TIMER_MS_MAX = 2 ** 31 - 1; // a longer timer fires at once
const REVIEWED_BYTES_PER_SEC_MIN = 100_000;
const OPEN_CALLS_MAX = 100; // how many calls that have not ended keep their objects in this process
const ENFORCED_BY_API = ["max_runtime_sec", "max_output_bytes"];
// Identical calls join only if these fields are equal too.
const CALL_TERMS = ["on_behalf_of", "parents", "risk_tags", "confidence", "question", "user_can_confirm", "tool_definition"];
const BAD_ARGUMENT_CODES = ["unfit_payload", "not_json", "too_large", "payload_bytes_max", "intent_bytes_max"];
const unreviewable = (error) => `This call has run, but its output cannot be reviewed: ${error.message}.`;

// The objects of this process's calls that have not ended. A server may make a new client for each request.
const openCalls = new Map();

const conversations = new AsyncLocalStorage();

export function conversation({ id, request, signedRequest, onBehalfOf, workspace, moreFolders }, run) {
  const session = { request, signed_request: signedRequest, workspace, more_folders: moreFolders };
  return conversations.run({ correlation_id: id, on_behalf_of: onBehalfOf, session }, run);
}

export class ClientError extends Error {
  name = "ClientError";

  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

export class Client {
  #url;
  #headers;
  #retrySec;
  #traceparent;
  #lookups = new Map();

  constructor({
    url = process.env.SLUICEGATE_URL,
    token = process.env.SLUICEGATE_TOKEN,
    retrySec = 10,
    traceparent,
  } = {}) {
    if (!URL.canParse(url) || !/^[!-~]+$/.test(token?.trim() ?? "")) {
      const where = "`sluicegate agents token NAME` prints both";
      throw new ClientError("settings", `set the variables SLUICEGATE_URL and SLUICEGATE_TOKEN; ${where}`);
    }
    if (url.includes("@")) throw new ClientError("settings", "remove the login from the URL of the agent API; the token is the login");
    const { protocol, hostname } = new URL(url);
    if (protocol !== "https:" && !/^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname)) {
      throw new ClientError("settings", `\`${url}\` would send the token over the network in clear; use \`https://\``);
    }
    this.#url = url.replace(/\/$/, "");
    this.#headers = { Authorization: `Bearer ${token.trim()}`, "Content-Type": "application/json" };
    this.#retrySec = retrySec;
    this.#traceparent = traceparent;
  }

  lookup(topics, lookUp) {
    this.#lookups.set(topics, lookUp);
  }

  #findLookup(topic, own) {
    return own ?? [...this.#lookups].find(([pattern]) => matches(pattern, topic))?.[1];
  }

  // Only the reviewer reads an error, because it may quote a customer's record.
  async #answerLookup({ job_id, lookup }, own, signal) {
    const { lookup_id, topic, payload, on_behalf_of, is_user_authenticated, timeout_sec } = lookup;
    const send = (answer) => this.#send("POST", pathOf(job_id, "/facts"), { lookup_id, ...answer }, { signal });
    const fail = (error) => send({ error: String(error).slice(0, ERROR_CHARS_MAX) });
    const lookUp = this.#findLookup(topic, own);
    if (!lookUp) return fail(`the process that has resumed the job has no lookup for \`${topic}\`; register it there too`);
    const call = { jobId: job_id, topic, payload, onBehalfOf: on_behalf_of, isUserAuthenticated: is_user_authenticated };
    let facts;
    try {
      facts = await withTimeout(timeout_sec, signal, (signal) => Promise.race([whenAborted(signal), (async () => lookUp({ ...call, signal }))()]));
    } catch (error) {
      signal?.throwIfAborted();
      return fail(error);
    }
    return send({ facts }).catch((error) => (BAD_ARGUMENT_CODES.includes(error.code) ? fail(error) : Promise.reject(error)));
  }

  async call(topic, payload, run, { jobId, fields: given, ...options } = {}) {
    const fields = { ...evaluateFields(topic, payload, given), background: backgroundOf(this.#url, given) };
    // As in Python, null turns the framework's default off, and leaves what `conversation` says.
    for (const name of ["session", "on_behalf_of"]) if ((fields[name] ?? null) === null) delete fields[name];
    const offer = this.#findLookup(topic, options.lookup) && { can_look_up: true };
    const runJob = (id) => this.#runLifecycle(id, { ...fields, ...offer, topic, payload, job_id: id }, run, options);
    const stated = { ...conversations.getStore(), ...fields };
    const { correlation_id, session, background } = stated;
    if (jobId || !correlation_id) return runJob(jobId || crypto.randomUUID());
    // In a conversation, the agent API says whether this call joins an identical one.
    const terms = Object.fromEntries(CALL_TERMS.map((name) => [name, stated[name]]));
    if (background?.user) terms.background = { user: background.user };
    const call = { ...terms, topic, payload: described(payload ?? {}, []), correlation_id, session: { ...session, request: undefined } };
    const findAndRun = async () => runJob((await this.#send("POST", "/v1/calls", call, options)).job_id);
    // After `id_reused`, the caller of the job that was found has cancelled it just now.
    return findAndRun().catch((error) => (error?.code === "id_reused" ? findAndRun() : Promise.reject(error)));
  }

  async endConversation(id, { onBehalfOf } = {}) {
    return (await this.#send("POST", "/v1/conversations/end", { correlation_id: id, on_behalf_of: onBehalfOf })).withdrawn;
  }

  resume(jobId, run, options = {}) {
    return this.#runLifecycle(jobId, undefined, run, options);
  }

  get(jobId, waitSec = WAIT_SEC) {
    return this.#send("GET", pathOf(jobId), { wait_sec: waitSec });
  }

  withdraw(jobId) {
    return this.#send("DELETE", pathOf(jobId));
  }

  confirm(jobId, isConfirmed) {
    const answer = isConfirmed === true ? "confirmed" : isConfirmed === false ? "declined" : "nobody";
    return this.#send("POST", pathOf(jobId, "/confirm"), { answer });
  }

  answer(jobId, answer) {
    return this.#send("POST", pathOf(jobId, "/answer"), { answer });
  }

  tools() {
    return this.#send("GET", "/v1/tools");
  }

  async #runLifecycle(jobId, submission, run, { topic, waitSec = WAIT_SEC, enforces = [], lookup, signal }) {
    const claim = crypto.randomUUID();
    let deadline = nowSec() + waitSec;
    const remainingSec = () => Math.max(0, Math.min(POLL_SEC_MAX, deadline - nowSec()));
    // A check needs no person, so a call waits for it even without time left. The agent API holds each such request.
    let checkedUntil;
    const hasTime = ({ state }) => {
      if (state === "checking") deadline = nowSec() + waitSec; // the wait begins when the check has ended
      checkedUntil = state === "checking" ? (checkedUntil ?? nowSec() + CHECK_SEC_MAX) : undefined;
      return checkedUntil ? nowSec() < checkedUntil : remainingSec() > 0;
    };
    const key = JSON.stringify([this.#url, this.#headers.Authorization, jobId]);
    const own = { ...openCalls.get(key), ...(submission && { submission }) };
    // The log may hold only the hash of a large argument, so each request has the payload.
    const types = [];
    const payload = own.submission && described(own.submission.payload ?? {}, types);
    // With these, the agent API refuses a job that was judged for other folders, or belongs to another user.
    const session = startSessionOf(submission?.session ?? conversations.getStore()?.session);
    const start = (path, more) => this.#send("POST", path, { topic, session, ...more, payload, claim, wait_sec: remainingSec() }, { signal });
    let status, answer;
    try {
      const first = submission && { ...conversations.getStore(), ...submission, payload_types: types.length ? types : undefined };
      status = await start(submission ? "/v1/jobs" : pathOf(jobId, "/start"), first);
      while (hasTime(status) && !status.done && status.state !== "permitted" && !status.user_question) {
        if (status.lookup) await this.#answerLookup(status, lookup, signal);
        status = await start(pathOf(jobId, "/start"));
      }
      signal?.throwIfAborted();
    } catch (error) {
      if (signal?.aborted) await this.#cancel(jobId, claim, false);
      throw error;
    }
    const permittedHere = status.state === "permitted";
    if (permittedHere) {
      const user = own.submission?.on_behalf_of ?? conversations.getStore()?.on_behalf_of ?? getBackground()?.user;
      const inner = { ...getBackground(), user, parent: status.as_parent, parentUrl: this.#url };
      own.outcome = await enclose(inner, () => outcomeOf(run, status, own.submission, enforces, signal));
      status = answer = await this.#report(jobId, own.outcome);
    }
    try {
      const get = () => this.#send("GET", pathOf(jobId), { wait_sec: remainingSec() }, { signal });
      while (own.outcome && !status.done && hasTime(status)) status = await get();
      // Only the answer to a report has the parts that are not in the log.
      const isReleased = status !== answer && ["passed", "redacted", "incomplete"].includes(status.review);
      if (own.outcome && isReleased) status = await this.#report(jobId, own.outcome);
    } catch {
      // The last status says that it has run, which an error would hide.
    }
    if (own.outcome && signal?.aborted) await this.#cancel(jobId, claim, true); // an identical call gets the result
    openCalls.delete(key);
    if (!status.done) openCalls.set(key, own);
    if (openCalls.size > OPEN_CALLS_MAX) openCalls.delete(openCalls.keys().next().value);
    if (!own.outcome || !status.review || status.review === "withheld") return status;
    // It has succeeded, but no program may take the note for its output.
    if (own.outcome.isLost && ok(status)) return { ...status, review: "withheld", message: status.output, output: null, permittedHere };
    const output = restore(status.output, toJson(own.outcome.value), own.outcome.value, { isOutput: true });
    if (!("error" in own.outcome) || !output?.error) return { ...status, output, permittedHere };
    const error = output === own.outcome.value ? own.outcome.error : rebuiltError(output.error, own.outcome.error);
    return { ...status, output, permittedHere, error };
  }

  // Without an agent API, the job expires.
  #cancel(jobId, claim, hasStarted) {
    return this.#send("POST", pathOf(jobId, "/cancel"), { claim, has_started: hasStarted }, { patience: 0 }).catch(() => {});
  }

  async #report(jobId, { output, succeeded, interrupted }) {
    // With patience for an agent API that restarts: an output that is given up is lost.
    const send = (output) =>
      this.#send("POST", pathOf(jobId, "/output"), { output, succeeded, interrupted, wait_sec: 0 }, { patience: 6 });
    return send(output)
      .catch((error) => (BAD_ARGUMENT_CODES.includes(error.code) ? send(unreviewable(error)) : Promise.reject(error)))
      .catch((error) => {
        throw new ClientError("unreported", `job \`${jobId}\` has run, but its output is not reported: ${error.message}`);
      });
  }

  // Every request is safe to repeat. `patience` multiplies the time for that.
  async #send(method, path, given = {}, { signal, patience = 1 } = {}) {
    const url = this.#url + (method === "GET" ? `${path}?${new URLSearchParams(given)}` : path);
    const body = method === "POST" ? encoded(given) : undefined;
    const traceparent = path === "/v1/jobs" && this.#traceparent?.();
    const headers = /^[0-9a-f-]{55}$/.test(traceparent) ? { ...this.#headers, traceparent } : this.#headers;
    const request = { method, body, headers, redirect: "manual" };
    for (let pauseSec = 0.05, deadline; ; pauseSec = Math.min(2 * pauseSec, PAUSE_SEC_MAX)) {
      const limitSec = (given.wait_sec ?? 0) + ANSWER_SEC_MAX + (body?.length ?? 0) / REVIEWED_BYTES_PER_SEC_MIN;
      const attempt = await withTimeout(limitSec, signal, (signal) => exchange(url, { ...request, signal }));
      if (attempt.answer) return attempt.answer;
      signal?.throwIfAborted();
      deadline ??= nowSec() + this.#retrySec * patience;
      const sec = attempt.afterSec + (pauseSec * (1 + Math.random())) / 2; // so that clients do not return together
      if (nowSec() + sec > deadline) {
        throw new ClientError("unavailable", `the agent API at \`${this.#url}\` is not available: ${attempt.reason}`);
      }
      await new Promise((resolve) => setTimeout(resolve, sec * 1000));
    }
  }
}

export function ok(status) {
  return status.state === "succeeded" && !["withheld", "incomplete"].includes(status.review);
}

export function textOf(status) {
  const json = toJson(status.output);
  const output = json === null || typeof json === "string" ? json : JSON.stringify(json);
  const parts = [ok(status) && output !== null ? null : status.message, output, status.notice];
  return parts.filter((part) => typeof part === "string").join("\n");
}

export function messageOf(error) {
  if (BAD_ARGUMENT_CODES.includes(error?.code)) return `This call has not run, because of its arguments: ${error.message}`;
  switch (error?.code) {
    case "unreported":
      return "This call has run, but its output could not be reviewed. Do not run it again. Tell the user.";
    case "unavailable":
      return "The approval service does not answer, so this call has no result. Do not repeat it. Tell the user.";
    default:
      return "This call was not accepted by the approval service. Do not try another way. Tell the user.";
  }
}

const nowSec = () => performance.now() / 1000;
const matches = (pattern, topic) => new RegExp(`^${pattern.replace(/[^\w*]/g, "\\$&").replaceAll("*", ".*")}$`).test(topic);
const whenAborted = (signal) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const pathOf = (jobId, step = "") => `/v1/jobs/${encodeURIComponent(jobId)}${step}`;
const startSessionOf = ({ workspace, cwd, more_folders, signed_request } = {}) => {
  const session = { workspace, cwd, more_folders, signed_request };
  return Object.values(session).every((value) => value === undefined) ? undefined : session;
};
const interruption = (type, message) => outcome({ error: { type, message } }, { succeeded: false, interrupted: true });

const LOCAL_HOST = /^((.+\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])$/;
const directAgents = new Map();

// With NODE_USE_ENV_PROXY or a global dispatcher, `fetch` would send the token for a local gate to a proxy.
async function fetchWithoutProxy(url, { method, headers, body, signal }) {
  const protocol = new URL(url).protocol === "https:" ? https : http;
  if (!directAgents.has(protocol)) directAgents.set(protocol, new protocol.Agent({ keepAlive: true, timeout: IDLE_MS_MAX }));
  const options = { method, headers, signal, agent: directAgents.get(protocol) };
  const answer = await new Promise((resolve, reject) => protocol.request(url, options, resolve).on("error", reject).end(body));
  return new Response((await readText(answer)) || null, { status: answer.statusCode, headers: answer.headers });
}

// One try. It gives the answer, or why and when to try again, or throws the agent API's refusal.
async function exchange(url, request) {
  let response, answer;
  try {
    response = await (LOCAL_HOST.test(new URL(url).hostname) ? fetchWithoutProxy : fetch)(url, request);
    answer = await (response.headers.get("Content-Type")?.includes("json") ? response.json() : response.text());
  } catch (error) {
    const reason = `${error?.cause?.message || error?.message}; check SLUICEGATE_URL, and that \`sluicegate up\` runs`;
    return { reason, afterSec: 0 };
  }
  if (response.ok && (answer?.job_id || answer?.tools || answer?.withdrawn)) return { answer };
  const reason = answer?.detail ?? `HTTP ${response.status} is not the answer of an agent API; check SLUICEGATE_URL`;
  if (response.status < 500 && ![408, 429].includes(response.status)) {
    throw new ClientError(answer?.code ?? "not_a_door", reason);
  }
  return { reason, afterSec: Number(response.headers.get("Retry-After")) || 0 };
}

// Not AbortSignal.timeout: inside AbortSignal.any, Node can collect that before it fires.
async function withTimeout(sec, signal, work) {
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(new Error("the time is up")), Math.min(sec * 1000, TIMER_MS_MAX));
  try {
    return await work(signal ? AbortSignal.any([signal, limit.signal]) : limit.signal);
  } finally {
    clearTimeout(timer);
  }
}

async function outcomeOf(run, { payload, payload_types, constraints, met_constraints, facts }, submission, enforces, signal) {
  const unenforced = Object.keys(constraints)
    .filter((name) => !ENFORCED_BY_API.includes(name) && !enforces.includes(name) && !met_constraints?.includes(name))
    .filter((name) => !(["read_only", "dry_run"].includes(name) && constraints[name] === false));
  const notRun = (type, reason) => interruption(type, `the call has not run: ${reason}`);
  if (unenforced.length) return notRun("ConstraintUnenforceable", `the tool does not enforce ${unenforced.join(", ")}`);
  if (!run) return notRun("NoFunction", "no worker runs it, and it has no function; give it one, or leave it ungated");
  let input;
  try {
    // Described again: an object that was changed while the call waited is not what was permitted.
    const own = submission?.payload;
    input = submission ? restore(payload, toJson(own ?? {}), own, { isOutput: false }) : fromJson(payload, payload_types);
  } catch (error) {
    return notRun("BadPayload", `its arguments cannot be edited in this way, or made again: ${error.message}`);
  }
  try {
    const work = (signal) => run(input, { constraints, facts: facts ?? {}, signal });
    return outcome(await withTimeout(constraints.max_runtime_sec ?? Infinity, signal, work), { succeeded: true });
  } catch (error) {
    // By the type `Cancelled`, the agent API knows that the call may have taken effect.
    const interrupted = !!signal?.aborted;
    const described = { ...describedError(error), ...(interrupted && { type: "Cancelled" }) };
    return outcome({ error: described }, { succeeded: false, interrupted, error });
  }
}

// All that an application may show of an error, because it gets the error itself if review passes this.
function describedError(error, causesLeft = 5) {
  if (!(error instanceof Error)) return { type: "Error", message: describedPart(error) };
  const cause = error.cause && causesLeft ? describedError(error.cause, causesLeft - 1) : undefined;
  const fields = Object.entries(error).map(([name, value]) => [name, describedPart(value)]);
  return { ...Object.fromEntries(fields), type: error.name, message: error.message, cause };
}

function rebuiltError({ type, message, cause, ...fields }, original) {
  const text = typeof message === "string" ? message : JSON.stringify(message);
  const error = Object.assign(new Error(text, cause && { cause: rebuiltError(cause, original?.cause) }), fields, { name: type });
  const keepsClass = Object.prototype.toString.call(original) === "[object Error]"; // a DOMException has native getters
  return keepsClass ? Object.setPrototypeOf(error, Object.getPrototypeOf(original)) : error;
}

function describedPart(value) {
  try {
    return toJson(value, [], [], true);
  } catch {} // it contains itself, so no application can show it as JSON
}

function outcome(value, more) {
  try {
    return { ...more, value, output: toJson(value) };
  } catch (error) {
    const { succeeded, interrupted } = more;
    return { succeeded, interrupted, value: unreviewable(error), output: unreviewable(error), isLost: true };
  }
}

function described(payload, types) {
  try {
    return toJson(payload, types);
  } catch (error) {
    throw new ClientError("not_json", error.message);
  }
}

function encoded(value) {
  try {
    return JSON.stringify(value);
  } catch (error) {
    throw new ClientError("not_json", `not JSON (${error.message}); use objects, arrays, strings, numbers and booleans`);
  }
}
