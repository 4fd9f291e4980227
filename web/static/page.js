// Clocks, live updates, keyboard shortcuts, and how long a request was open. Without this script the page still works,
// but records no viewing times.
"use strict";

const RENEW_MS = 120000;
const LISTEN_AGAIN_MS = 2000;
const $ = (selector, from = document) => from.querySelector(selector);
const all = (selector, from = document) => [...from.querySelectorAll(selector)];

// --- time

function lasting(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  if (whole < 100) return `${whole} s`;
  if (whole < 6000) return `${Math.floor(whole / 60)} min`;
  return whole < 259200 ? `${Math.floor(whole / 3600)} h` : `${Math.floor(whole / 86400)} days`;
}

function tick() {
  for (const clock of all("[data-until]")) {
    const until = Number(clock.dataset.until), from = Number(clock.dataset.from);
    const left = Math.max(0, until - Date.now()), share = Math.min(1, left / Math.max(1, until - from));
    $(".time", clock).textContent = lasting(left / 1000);
    $(".rest", clock).setAttribute("stroke-dasharray", `${Math.round(share * 100)} 100`);
    clock.classList.toggle("urgent", share < 0.2 || left < 120000);
  }
}

// --- connection and live updates

let source = null;

function connected(yes) {
  const said = $("#offline");
  if (said) said.hidden = yes;
}

function listen() {
  if (source || document.hidden || !$(".who")) return;
  source = new EventSource("/events");
  source.addEventListener("open", () => connected(true));
  source.addEventListener("changed", () => htmx.trigger(document.body, "desk-changed"));
  source.addEventListener("error", () => {
    connected(false);
    hush();
    setTimeout(listen, LISTEN_AGAIN_MS);
  });
}

// A browser opens at most six connections to one host, so a hidden tab must not keep one.
function hush() {
  if (source) source.close();
  source = null;
}

addEventListener("offline", () => { connected(false); hush(); });
addEventListener("online", listen);

// --- how long a request was open; its claim is renewed meanwhile

let look = null;

function send(path, fields) {
  const token = $(".who input[name=token]");
  if (!token) return;
  navigator.sendBeacon(path, new URLSearchParams({ token: token.value, ...fields }));
}

function seeing() {
  const shown = $("[data-look]"), path = shown ? shown.dataset.look : null;
  if (look && look.path !== path) left();
  if (path && !look) look = { path, shown_ms: 0, since: document.hidden ? 0 : performance.now() };
}

function paused(hidden) {
  if (!look) return;
  if (hidden && look.since) { look.shown_ms += performance.now() - look.since; look.since = 0; }
  if (!hidden && !look.since) look.since = performance.now();
}

function left() {
  if (!look) return;
  paused(true);
  send(look.path, { shown_ms: Math.round(look.shown_ms) });
  look = null;
}

setInterval(() => {
  const held = $("[data-renew]");
  if (held && !document.hidden) send(held.dataset.renew, {});
}, RENEW_MS);

addEventListener("pagehide", left);
document.addEventListener("visibilitychange", () => {
  paused(document.hidden);
  if (document.hidden) hush(); else { listen(); htmx.trigger(document.body, "desk-changed"); }
});

// --- keys

function move(step) {
  const lines = all(".line h3 a"), at = lines.indexOf(document.activeElement);
  const next = lines[at < 0 ? (step > 0 ? 0 : lines.length - 1) : at + step];
  if (next) { next.focus(); next.closest(".line").scrollIntoView({ block: "nearest" }); }
}

function reach(selector) {
  const found = $(selector);
  if (!found) return;
  const folded = found.closest("details");
  if (folded) folded.open = true;
  found.focus();
  found.scrollIntoView({ block: "center" });
}

const KEYS = {
  j: () => move(1),
  k: () => move(-1),
  a: () => reach("#approve:not(:disabled)"),
  d: () => reach($("#reason") && !$("#reason").value ? "#reason" : "#deny"),
  e: () => reach("#escalate"),
  u: () => { const home = $(".mark"); if (home) home.click(); },
  "?": () => { const keys = $("#keys"); if (keys && !keys.open) keys.showModal(); },
};

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, select, textarea, dialog")) return;
  const action = KEYS[event.key];
  if (action) { event.preventDefault(); action(); }
});

// --- every new page, and every reloaded part

function fresh() {
  tick();
  seeing();
  listen();
}

document.addEventListener("DOMContentLoaded", fresh);
document.addEventListener("htmx:load", fresh);
document.addEventListener("htmx:sendError", () => connected(false));
// Keep what was typed when nothing can be sent.
document.addEventListener("htmx:beforeRequest", (event) => {
  if (!navigator.onLine) { event.preventDefault(); connected(false); }
});
setInterval(tick, 1000);
