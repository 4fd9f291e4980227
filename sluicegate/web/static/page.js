// Clocks, live updates, drafts, keyboard shortcuts, and how long a request was open. The page works without it.
"use strict";

{
const RENEW_MS = 120000;
const LISTEN_AGAIN_MS = 2000;
const ANSWER_MS_MAX = 45000;
const TYPING_MS = 250;
const ARRIVED_MAX = 50;
const DRAFTS_MAX = 50;
const DRAFT_CHARS_MAX = 20000;
const DRAFT_MS_MAX = 7 * 86400000;
const $ = (selector, from = document) => from.querySelector(selector);
const all = (selector, from = document) => [...from.querySelectorAll(selector)];
const on = (names, listener) => names.split(" ").forEach((name) => document.addEventListener(name, listener));
const show = (selector, isOn) => $(selector)?.toggleAttribute("hidden", !isOn);
const goTo = (address) => location.assign(session.withToken(address));
const person = () => $("#outbox")?.dataset.person;

// Storage may be full or forbidden. Everything else must work then.
function withStorage(use) {
  try { return use(localStorage); } catch { return null; }
}

// --- time, by the server's clock

let skew_ms = 0;

function formatDuration(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  if (whole < 120) return `${whole} s`;
  if (whole < 7200) return `${Math.floor(whole / 60)} min`;
  return whole < 259200 ? `${Math.floor(whole / 3600)} h` : $("#outbox").dataset.days.replace("{count}", Math.floor(whole / 86400));
}

function tick() {
  const now = Date.now() + skew_ms;
  for (const clock of all("[data-until]")) {
    const until = Number(clock.dataset.until), from = Number(clock.dataset.from);
    const left = Math.max(0, until - now), share = Math.min(1, left / Math.max(1, until - from));
    $(".time", clock).textContent = formatDuration(left / 1000);
    $(".ring-remaining", clock).setAttribute("stroke-dasharray", `${Math.round(share * 100)} 100`);
    clock.classList.toggle("urgent", share < 0.2 || left < 120000);
  }
  for (const clock of all("[data-due]")) clock.textContent = formatDuration((clock.dataset.due - now) / 1000);
  for (const warning of all("[data-after]")) warning.hidden = now < Number(warning.dataset.after);
}

// --- the connection

let source = null;

function listen() {
  if (source || document.hidden || !person()) return;
  source = new EventSource(session.withToken("/events"));
  source.addEventListener("changed", () => { htmx.trigger(document.body, "desk-changed"); refresh(); });
  source.addEventListener("error", () => {
    disconnect();
    refresh(); // finds out whether the line or the login is gone
    setTimeout(listen, LISTEN_AGAIN_MS);
  });
}

// A browser opens at most six connections to one host, so a hidden tab must not keep one.
function disconnect() {
  source?.close();
  source = null;
}

// The browser's opinion is only a reason to check: a machine without a network still reaches a server on 127.0.0.1.
function checkConnection() {
  disconnect();
  refresh();
  listen();
}

addEventListener("offline", checkConnection);
addEventListener("online", checkConnection);

// --- live updates: each part with `data-live` is renewed from the address in `data-live-from`

let refreshing = false, refreshAgain = false, searching = false, latestPage = null;
const sourcePath = () => $("[data-live-from]")?.dataset.liveFrom ?? "/outbox";

// One call at a time, so that they neither pile up on a slow line nor overtake each other.
async function refresh() {
  refreshAgain = refreshing;
  if (refreshing || !person()) return;
  refreshing = true;
  const path = sourcePath(), main = $("main");
  let response, text;
  try {
    response = await fetch(path, { headers: { "hx-request": "true", ...session.headers() }, redirect: "manual", signal: AbortSignal.timeout(ANSWER_MS_MAX) });
    text = await response.text();
  } catch { response = null; }
  refreshing = false;
  const failed = !response || response.status >= 500;
  show("#offline", failed);
  if (failed && source) { disconnect(); setTimeout(listen, LISTEN_AGAIN_MS); }
  if (!failed && main.isConnected && path === sourcePath()) applyPage(new DOMParser().parseFromString(text, "text/html"));
  if (refreshAgain) refresh();
}

// What a part says, without what the clocks change.
function fingerprint(part) {
  const copy = part.cloneNode(true);
  for (const clock of all("[data-until], [data-due], [data-after], time", copy)) clock.textContent = Object.values(clock.dataset);
  return copy.textContent + all("[id], [href]", copy).map((element) => element.id + element.getAttribute("href"));
}

function replaceContent(part, from) {
  const focused = part.contains(document.activeElement) && document.activeElement.id;
  part.replaceChildren(...from.cloneNode(true).childNodes);
  htmx.process(part);
  if (focused) (document.getElementById(focused) ?? $("#next") ?? $("main")).focus({ preventScroll: true });
}

function applyPage(page) {
  const outboxData = $("#outbox", page)?.dataset;
  show("#logged-out", outboxData?.person !== person());
  if (outboxData?.person !== person()) return;
  for (const field of all("[name=token]")) field.value = outboxData.token; // they may have logged in again elsewhere
  for (const part of all("[data-live]")) {
    const now = page.getElementById(part.id);
    if (now && fingerprint(now) !== fingerprint(part)) replaceContent(part, now);
  }
  if ($("#queue") && $("#queue", page)) applyQueue(page);
  else if (searching) goTo(sourcePath()); // that page says what is wrong with the search
  announce();
  tick();
}

// Says new messages to screen readers once, not at each step of their countdown.
let announced = [];

function announce() {
  const messages = all("#outbox p"), news = messages.filter((element) => !announced.includes(fingerprint(element)));
  if (news.length) $("#announcer").textContent = news.map((element) => element.textContent).join(" ");
  announced = messages.map(fingerprint);
}

// Rows never move while somebody may be aiming at one. A finger gives no warning, so there they never move by themselves.
function applyQueue(page) {
  const queue = $("#queue"), rows = all(".line", queue);
  latestPage = page;
  document.title = page.title;
  if (fingerprint(queue) === fingerprint($("#queue", page)) && !$("[data-gone]", queue) && !searching) return show("#changed", false);
  const inUse = queue.matches(":hover, :focus-within") || queue.closest("form") || scrollY > 0 || matchMedia("(pointer: coarse)").matches;
  if (searching || !inUse || !rows.length) return showQueue();
  for (const row of rows) {
    if (page.getElementById(row.id)) delete row.dataset.gone; else row.dataset.gone = queue.dataset.gone;
  }
  const arrived = $("#arrived ol");
  for (const row of all(".line", page)) {
    if (arrived?.children.length < ARRIVED_MAX && !document.getElementById(row.id)) arrived.append(row.cloneNode(true));
  }
  show("#arrived", arrived?.children.length);
  show("#changed", true);
}

function showQueue() {
  const ticked = all("#queue :checked").map((box) => box.value);
  for (const part of ["#headline", "#queue"]) replaceContent($(part), $(part, latestPage));
  for (const box of all("#queue [name=id]")) box.checked = ticked.includes(box.value);
  if (document.activeElement.id === "changed") $("#queue .name")?.focus();
  show("#changed", searching = false);
}

let typing = 0;

on("input submit", (event) => {
  const form = $("#queue") && event.target.closest("#filters");
  if (!form) return;
  event.preventDefault();
  clearTimeout(typing);
  typing = setTimeout(() => {
    if (!form.isConnected) return;
    history.replaceState(history.state, "", $("#queue").dataset.liveFrom = `/?${new URLSearchParams(new FormData(form))}`);
    searching = true;
    refresh();
  }, TYPING_MS);
});

// --- forms: if no answer comes, the page stays as it is and says so

const isPost = (event) => event.detail.requestConfig?.verb === "post";

function showBusy(isOn, failed = false) {
  show("#busy", isOn);
  show("#no-answer", failed);
}

on("htmx:configRequest", (event) => {
  event.detail.timeout = ANSWER_MS_MAX;
  // A form sends the token of its own page: it must not count for somebody who has since logged in in another tab.
  Object.assign(event.detail.headers, event.detail.verb === "get" ? session.headers() : { "x-form-token": $(".user-menu [name=token]").value });
  delete event.detail.parameters.opened_ms; // `reportViewTime` reports a better time
});
on("htmx:beforeRequest", (event) => { if (isPost(event)) showBusy(true); });
on("htmx:beforeSwap", (event) => {
  const { xhr, requestConfig } = event.detail, form = requestConfig.elt;
  if (!isPost(event)) return;
  if (xhr.status === 401) show("#logged-out", true);
  const foreign = xhr.status >= 500 && !xhr.responseText.includes('id="main"'); // such as the page of a proxy
  if (xhr.status === 401 || foreign) event.detail.shouldSwap = false;
  else if (xhr.status === 200 && form.dataset.draft) inTurn(() => localStorage.removeItem(draftKey(form)));
  showBusy(false, foreign);
});
on("htmx:sendError htmx:timeout", (event) => { if (isPost(event)) showBusy(false, true); });

on("submit", async (event) => {
  const form = event.target;
  if (form.matches("[action='/logout']")) dropDrafts((key) => key.startsWith(`draft/${person()}/`));
  if (!form.closest("#outbox")) return;
  event.preventDefault();
  showBusy(true);
  const options = { method: "POST", body: new URLSearchParams(new FormData(form)), redirect: "manual" };
  const response = await fetch(form.action, { ...options, signal: AbortSignal.timeout(ANSWER_MS_MAX) }).catch(() => null);
  showBusy(false, !response);
  if (!response) return;
  if (response.type !== "opaqueredirect") document.body.appendChild(form).submit(); // that page says why not
  else if (form.dataset.then) goTo(form.dataset.then);
  else refresh();
});

// --- drafts: what was changed in a form with `data-draft="REQUEST/FORM"`
// They are encrypted with the key in `data-draft-secret`, which the server can no longer make after the job is erased.

const draftKey = (form) => `draft/${person()}/${form.dataset.draft}`;
const draft = (key) => withStorage((store) => JSON.parse(store.getItem(key)));
// That somebody has read a request is never filled in for them.
const DRAFTED = "textarea, select, input[name]:not([type=hidden], [name=id])";
const fieldsOf = (form) => form.elements ? [...form.elements].filter((field) => field.matches(DRAFTED)) : all(DRAFTED, form);
const draftSlot = (field) => field.type === "checkbox" ? [`${field.name}=${field.value}`, "checked"] : [field.name, "value"];

function dropDrafts(unwanted) {
  const keys = withStorage((store) => Object.keys(store).filter((key) => key.startsWith("draft/"))) ?? [];
  const aged = keys.map((key) => [key, Date.now() - (draft(key)?.at ?? 0)]).sort((a, b) => a[1] - b[1]);
  aged.forEach(([key, age], index) => {
    const isEncrypted = draft(key)?.sealed; // the drafts of version 0.3.0 are not
    if (index >= DRAFTS_MAX || age > DRAFT_MS_MAX || !isEncrypted || unwanted?.(key)) localStorage.removeItem(key);
  });
}

const toBase64 = (bytes) => btoa(Array.from(new Uint8Array(bytes), (byte) => String.fromCharCode(byte)).join(""));
const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

function importDraftSecret(form) {
  const bytes = Uint8Array.from(form.dataset.draftSecret.match(/../g), (pair) => parseInt(pair, 16));
  return crypto.subtle.importKey("raw", bytes, "AES-GCM", false, ["encrypt", "decrypt"]);
}

// Encryption is asynchronous. Drafts are saved, read and removed in turn, so that an old text never replaces a new one.
let draftWork = Promise.resolve();
const inTurn = (work) => draftWork = draftWork.then(work).catch(() => false);

const valuesOf = (form) => Object.fromEntries(fieldsOf(form).map((field) => [draftSlot(field)[0], field[draftSlot(field)[1]]]));

on("input", async (event) => {
  const form = (event.target.form ?? event.target).closest("[data-draft]"); // a letter stands outside its form
  if (!form) return;
  const key = draftKey(form);
  const saved = await inTurn(async () => {
    const text = JSON.stringify(valuesOf(form)), iv = crypto.getRandomValues(new Uint8Array(12));
    if (text.length > DRAFT_CHARS_MAX) return false;
    const sealed = await crypto.subtle.encrypt({ name: "AES-GCM", iv }, await importDraftSecret(form), new TextEncoder().encode(text));
    localStorage.setItem(key, JSON.stringify({ at: Date.now(), iv: toBase64(iv), sealed: toBase64(sealed) }));
    return true;
  });
  show("#not-saved", !saved);
});

function restore(form) {
  inTurn(async () => {
    const { iv, sealed } = draft(draftKey(form)) ?? {}, before = valuesOf(form);
    if (!sealed) return;
    const text = await crypto.subtle.decrypt({ name: "AES-GCM", iv: fromBase64(iv) }, await importDraftSecret(form), fromBase64(sealed));
    const values = JSON.parse(new TextDecoder().decode(text));
    for (const field of fieldsOf(form)) {
      const [name, property] = draftSlot(field), wasTypedIn = field[property] !== before[name];
      if (!(name in values) || field[property] === values[name] || wasTypedIn) continue;
      field[property] = values[name];
      field.closest("details")?.setAttribute("open", ""); // nothing is sent that is out of sight
      if (field.closest("#letter-editor")) showChangesSoon();
    }
  });
}

addEventListener("storage", (event) => all("[data-draft]").filter((form) => draftKey(form) === event.key).forEach(restore));

// --- a letter: the server compares its texts with those in the editor

let comparing = 0, comparison = null;

async function showChanges() {
  const editor = $("#letter-editor"), texts = $(".letter-texts");
  if (!editor) return;
  comparison?.abort(); // an older answer must not replace a newer one
  const own = comparison = new AbortController();
  const body = new URLSearchParams(all("[name]", editor).map((field) => [field.name, field.value]));
  const headers = { "hx-request": "true", ...session.headers() }, signal = AbortSignal.any([own.signal, AbortSignal.timeout(ANSWER_MS_MAX)]);
  const text = await fetch(editor.dataset.changes, { method: "POST", body, headers, signal, redirect: "manual" })
    .then((response) => response.ok ? response.text() : null).catch(() => null);
  if (own.signal.aborted || !texts.isConnected) return;
  show("#letter-stale", text === null);
  if (text !== null) texts.replaceChildren(...new DOMParser().parseFromString(text, "text/html").body.childNodes);
}

function showChangesSoon() {
  clearTimeout(comparing);
  comparing = setTimeout(showChanges, TYPING_MS);
}

on("input", (event) => { if (event.target.closest("#letter-editor")) showChangesSoon(); });

// --- how long a request was open; its claim is renewed meanwhile

let viewing = null;

function send(path, fields) {
  const token = $(".user-menu input[name=token]");
  if (!token) return;
  const body = new URLSearchParams({ token: token.value, ...fields });
  fetch(path, { method: "POST", body, headers: { "hx-request": "true" }, keepalive: true, redirect: "manual" }).catch(() => {});
}

function startViewTimer() {
  const path = $("[data-look]")?.dataset.look;
  if (viewing && viewing.path !== path) reportViewTime();
  if (path && !viewing) viewing = { path, shown_ms: 0, since: document.hidden ? 0 : performance.now() };
}

function pauseViewTimer(hidden) {
  if (!viewing) return;
  if (hidden && viewing.since) { viewing.shown_ms += performance.now() - viewing.since; viewing.since = 0; }
  if (!hidden && !viewing.since) viewing.since = performance.now();
}

function reportViewTime() {
  if (!viewing) return;
  pauseViewTimer(true);
  send(viewing.path, { shown_ms: Math.round(viewing.shown_ms) });
  viewing = null;
}

setInterval(() => {
  const held = $("[data-renew]");
  if (held && !document.hidden) send(held.dataset.renew, {});
}, RENEW_MS);

addEventListener("pagehide", () => { reportViewTime(); disconnect(); });
addEventListener("pageshow", (event) => { if (event.persisted) location.reload(); });
on("visibilitychange", () => {
  pauseViewTimer(document.hidden);
  if (document.hidden) disconnect(); else listen();
});

// --- keys: `data-key` presses an element, `data-focus-key` moves to it, `data-go` follows a `g`

const ROW = ".item, main article, main tbody tr, [data-row]";
const visible = (selector, from) => all(selector, from).filter((element) => element.getClientRects().length);
const keysOn = () => withStorage((store) => store.getItem("keys")) !== "off";
let afterGKey = false;

function move(step) {
  const entry = (row) => $("a.name", row) ?? $("a, summary", row);
  const rows = visible(ROW).filter(entry), at = rows.indexOf(document.activeElement.closest(ROW));
  const next = rows[at < 0 ? (step > 0 ? 0 : rows.length - 1) : at + step];
  if (next) { next.scrollIntoView({ block: "nearest" }); entry(next).focus(); }
}

// A shortcut only moves to Approve or Deny, so that no single key decides. Enter presses the button.
function focusElement(element) {
  element?.closest("details")?.setAttribute("open", "");
  element?.focus();
}

const KEYS = {
  j: () => move(1),
  k: () => move(-1),
  x: () => { const box = document.activeElement.closest(ROW)?.querySelector("[name=id]"); focusElement(box); box?.click(); },
  d: () => focusElement($("#reason")?.value ? $("#deny") : $("#reason")),
  g: () => { afterGKey = true; },
  u: () => goTo("/"),
  "/": () => $("main [type=search]") ? focusElement($("main [type=search]")) : goTo("/jobs#jobs-words"),
};

function actionOf(key, afterG) {
  const keySelector = (name) => `[data-${name}="${CSS.escape(key)}"]`, page = $(keySelector("go"));
  if (afterG) return page && (() => goTo(page.dataset.to));
  const row = document.activeElement.closest(ROW) ?? document;
  const pressed = visible(keySelector("key"), row)[0] ?? visible(keySelector("key"))[0], reached = $(keySelector("focus-key"));
  return pressed ? () => pressed.click() : reached ? () => focusElement(reached) : KEYS[key];
}

on("keydown", (event) => {
  const afterG = afterGKey, field = event.target.closest("input:not([type=checkbox]), select, textarea");
  afterGKey = false;
  if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || $("dialog[open]") || !person() || !keysOn()) return;
  if (event.repeat && !"jk".includes(event.key)) return;
  const action = field ? event.key === "Escape" && (() => field.blur()) : actionOf(event.key, afterG);
  if (action) { event.preventDefault(); action(); }
});

on("click", (event) => {
  const { target } = event;
  if (target.id === "changed") showQueue();
  if (target.id === "keys-on") withStorage((store) => store.setItem("keys", target.checked ? "on" : "off"));
  if (target.id === "show-keys") { $("#keys-on").checked = keysOn(); $("#keys").showModal(); }
  if (target.matches(".jump") && $("#answers")) { // brings the buttons to where the thumb is
    event.preventDefault();
    $("#decide").focus({ preventScroll: true });
    $("#answers").scrollIntoView({ block: "end" });
  }
});

// --- every new page

let currentMain = null;
const trayObserver = new ResizeObserver(([{ target }]) => document.documentElement.style.setProperty("--tray", `${target.offsetHeight}px`));
const answersObserver = new IntersectionObserver((changes) => $(".tray")?.classList.toggle("answers-visible", changes.at(-1).isIntersecting));

on("DOMContentLoaded htmx:afterSwap", (event) => {
  if (currentMain === $("main")) return;
  currentMain = $("main");
  searching = false;
  startViewTimer();
  const decided = all("[data-decided]").flatMap((element) => element.dataset.decided.split(" "));
  dropDrafts((key) => decided.some((id) => key.startsWith(`draft/${person()}/${id}/`)));
  if (!person()) return;
  skew_ms = $("#outbox").dataset.now - Date.now();
  all("[data-draft]").forEach(restore);
  for (const [observer, part] of [[trayObserver, ".tray"], [answersObserver, "#answers"]]) {
    observer.disconnect();
    if ($(part)) observer.observe($(part));
  }
  if (event.type !== "DOMContentLoaded") { // after a form; a change may have been told while it was on its way
    $("#next")?.focus({ preventScroll: true });
    refresh();
  }
  listen();
});
setInterval(tick, 1000);
}

// `sluicegate dev` opens its link with this fragment. Other links wait for a click, because a chat may preview them.
if (location.hash === "#continue") document.querySelector("#link-login")?.requestSubmit();
