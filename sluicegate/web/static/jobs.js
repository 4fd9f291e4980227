// Keeps the list of jobs and a job's story current, and searches while one types. Both pages work without it.
"use strict";

(() => {
  const byId = (id) => document.getElementById(id);
  const printing = byId("job-print");
  if (printing) {
    printing.hidden = false;
    printing.addEventListener("click", () => print());
    return;
  }

  const shown = byId("jobs") || byId("job"), form = byId("job-filters"), news = byId("job-news"), live = byId("job-live");
  const EVERY_MS = form ? 3000 : 10000, TYPING_MS = 300, ANSWER_MS_MAX = 60000;
  let asking = null, typing = 0;

  const changing = () => shown.hasAttribute("data-changing");
  const gist = (part) => part.querySelector(".rows, .timeline")?.textContent;
  // Rows must not move away under somebody who points at them or has scrolled to them.
  const reading = () => shown.matches(":focus-within") || shown.querySelector("details[open]")
    || (form && (shown.matches(":hover") || shown.getBoundingClientRect().top < 0));

  function take(part, page) {
    const fresh = page.getElementById(part.id);
    part.toggleAttribute("data-changing", fresh.hasAttribute("data-changing"));
    if (part.innerHTML !== fresh.innerHTML) part.replaceChildren(...fresh.childNodes);
  }

  async function load(wanted) {
    asking?.abort();
    const mine = asking = new AbortController(), limit = setTimeout(() => mine.abort(), ANSWER_MS_MAX);
    const text = await fetch(shown.dataset.source || location.href, { signal: mine.signal })
      .then((answer) => answer.text()).catch(() => "");
    clearTimeout(limit);
    if (asking !== mine) return;
    asking = null;
    const page = new DOMParser().parseFromString(text, "text/html"), fresh = page.getElementById(shown.id);
    byId("job-stale").hidden = Boolean(fresh);
    if (!fresh) return;
    const waits = !wanted && reading();
    news.hidden = !waits || gist(fresh) === gist(shown);
    if (news.hidden) take(byId("job-as-of"), page);
    if (!waits) for (const part of document.querySelectorAll("[data-fresh]")) take(part, page);
    live.parentElement.hidden = !changing();
    if (wanted && form) byId("job-said").textContent = byId("job-count").textContent;
  }

  function search() {
    const filled = [...new FormData(form)].filter(([, value]) => value);
    history.replaceState(null, "", `/jobs?${new URLSearchParams(filled)}`);
    load(true);
  }

  form?.addEventListener("input", () => { clearTimeout(typing); typing = setTimeout(search, TYPING_MS); });
  form?.addEventListener("submit", () => clearTimeout(typing));
  news.addEventListener("click", () => { live.focus(); load(true); });
  live.parentElement.hidden = !changing();
  setInterval(() => {
    if (live.checked && !document.hidden && !asking && changing()) load(false);
  }, EVERY_MS);
  if (!form && changing()) load(false);
})();
