// Values as JSON for rules, people and review, and the way back; as sluicegate/adapters/values.py. The JSON is only a description:
// everybody gets the own objects wherever no person has edited them and review has not changed them.

const DEPTH_MAX = 60; // the agent API's limit, less the levels of a request
const BINARY = "data:application/octet-stream;base64,";
const bytesOf = (text) => (text.startsWith(BINARY) ? Buffer.from(text.slice(BINARY.length), "base64") : Buffer.from(text));
const FROM_JSON = {
  bigint: BigInt,
  number: Number,
  undefined: () => undefined,
  Date: (text) => new Date(text),
  URL: (text) => new URL(text),
  Buffer: bytesOf,
  Uint8Array: (text) => new Uint8Array(bytesOf(text)),
  ArrayBuffer: (text) => new Uint8Array(bytesOf(text)).buffer,
  Set: (items) => new Set(items),
  Map: (entries) => new Map(Array.isArray(entries) ? entries : Object.entries(entries)),
};

// The JSON of a value. `types` gets [path, type] of each part that is not JSON. Throws a TypeError with the place.
export function toJson(value, types = [], path = [], isInError = false) {
  isInError ||= value instanceof Error;
  const typed = (type, json) => (types.push([path, type]), json);
  const part = (item, step) => toJson(item, types, [...path, step], isInError);
  const fault = (problem) => new TypeError(`\`${["$", ...path].join(".").slice(0, 200)}\` ${problem}`);
  if (value === undefined) return typed("undefined", null);
  if (typeof value === "bigint") return typed("bigint", String(value));
  if (typeof value === "number" && !Number.isFinite(value)) return typed("number", String(value));
  if (["function", "symbol"].includes(typeof value)) return null;
  if (value === null || typeof value !== "object") return value;
  if (path.length >= DEPTH_MAX) throw fault(`contains itself or is nested deeper than ${DEPTH_MAX} levels; flatten it`);
  const isUnread = value.then || value[Symbol.asyncIterator] || value instanceof Blob;
  // The errors of HTTP clients hold their sockets and bodies. No model reads those.
  if (isInError && (isUnread || typeof value.emit === "function")) return typed("opaque", null);
  if (isUnread) throw fault("has not been read yet; await it");
  if (value instanceof ArrayBuffer || value instanceof Uint8Array) {
    const bytes = Buffer.from(value);
    const text = bytes.toString();
    const isText = !/[\0\ufffd]/.test(text) && !text.startsWith(BINARY);
    return typed(value.constructor.name, isText ? text : BINARY + bytes.toString("base64"));
  }
  if (value instanceof Date || value instanceof URL) return typed(value.constructor.name, value.toJSON());
  if (value.toJSON) return typed("opaque", toJson(value.toJSON(), [], path, isInError));
  if (Array.isArray(value)) return Array.from(value, part);
  if (value instanceof Set && !Object.keys(value).length) return typed("Set", Array.from(value, part));
  const isMap = value instanceof Map && !Object.keys(value).length;
  if (isMap && [...value.keys()].some((key) => typeof key !== "string")) return typed("Map", Array.from(value, part));
  const entries = (isMap ? [...value] : readableEntries(value)).filter(([, item]) => item !== undefined);
  const json = Object.fromEntries(entries.map(([key, item]) => [key, part(item, key)]));
  return isMap ? typed("Map", json) : json;
}

// All that a function such as `toModelOutput` can read of an object: also hidden properties, getters and entries.
function readableEntries(value) {
  const names = Object.getOwnPropertyNames(value);
  for (let at = Object.getPrototypeOf(value); at && at !== Object.prototype; at = Object.getPrototypeOf(at)) {
    names.push(...Object.entries(Object.getOwnPropertyDescriptors(at)).flatMap(([name, { get }]) => (get ? [name] : [])));
  }
  const read = (name) => {
    try {
      return value[name];
    } catch {} // nobody else can read it either
  };
  const entries = value instanceof Map || value instanceof Set ? [["entries", [...value]]] : [];
  return [...names.map((name) => [name, read(name)]), ...entries];
}

// Make a value again from its JSON and the types of its parts, inner ones first. Throws if that cannot be done.
export function fromJson(json, types) {
  const root = { value: json };
  for (const [path, type] of types ?? []) {
    const steps = ["value", ...path];
    const holder = steps.slice(0, -1).reduce((at, step) => (Object.hasOwn(at, step) ? at[step] : undefined), root);
    if (!Object.hasOwn(FROM_JSON, type)) throw new TypeError(`\`${path.join(".")}\` cannot be made again from JSON`);
    holder[steps.at(-1)] = FROM_JSON[type](holder[steps.at(-1)]);
  }
  return root.value;
}

// `changed` with the objects of `original` wherever it equals `sent`, which is the JSON of `original`. An edited argument
// gets the type that it had. A part of an output that review has changed is plain JSON, or bytes if it was.
export function restore(changed, sent, original, { isOutput }) {
  if (JSON.stringify(changed) === JSON.stringify(sent)) return original;
  const types = [];
  toJson(original, types);
  if (!types.some(([path]) => !path.length) && [changed, sent].every((item) => item && typeof item === "object")) {
    const part = (item, key) => (Object.hasOwn(sent, key) ? restore(item, sent[key], original[key], { isOutput }) : item);
    if (Array.isArray(changed)) return changed.length === sent.length ? changed.map(part) : changed;
    const fields = Object.fromEntries(Object.entries(changed).map(([key, item]) => [key, part(item, key)]));
    // It keeps its methods, unless one of them could give the old value, or a getter a field that was removed.
    const isInstance = Object.prototype.toString.call(original) === "[object Object]" && !original.toJSON;
    const keepsClass = isInstance && Object.keys(sent).every((key) => Object.hasOwn(changed, key));
    return keepsClass ? Object.setPrototypeOf(fields, Object.getPrototypeOf(original)) : fields;
  }
  const isBytes = typeof changed === "string" && (original instanceof Uint8Array || original instanceof ArrayBuffer);
  return isOutput && !isBytes ? changed : fromJson(changed, types);
}
