// Keeps the list of jobs and a job's story current, and searches while one types. Both pages work without it.
"use strict";

(() => {
  const byId = (id) => document.getElementById(id);
  const content = byId("jobs") || byId("job"), form = byId("job-filters"), newsButton = byId("job-news"), liveCheckbox = byId("job-live");
  const EVERY_MS = form ? 3000 : 10000, TYPING_MS = 300, ANSWER_MS_MAX = 60000;
  let currentRequest = null, typing = 0;

  const isChanging = () => content.hasAttribute("data-changing");
  const fingerprint = (part) => part.querySelector(".rows, .timeline")?.textContent;
  // Rows must not move away under somebody who points at them or has scrolled to them.
  const isBeingRead = () => content.matches(":focus-within") || content.querySelector("details[open]")
    || (form && (content.matches(":hover") || content.getBoundingClientRect().top < 0));

  function replacePart(part, page) {
    const fresh = page.getElementById(part.id);
    part.toggleAttribute("data-changing", fresh.hasAttribute("data-changing"));
    if (part.innerHTML !== fresh.innerHTML) part.replaceChildren(...fresh.childNodes);
  }

  async function load(byUser) {
    currentRequest?.abort();
    const controller = currentRequest = new AbortController(), limit = setTimeout(() => controller.abort(), ANSWER_MS_MAX);
    const text = await fetch(content.dataset.source || location.href, { headers: session.headers(), signal: controller.signal })
      .then((response) => response.text()).catch(() => "");
    clearTimeout(limit);
    if (currentRequest !== controller) return;
    currentRequest = null;
    const page = new DOMParser().parseFromString(text, "text/html"), fresh = page.getElementById(content.id);
    byId("job-stale").hidden = Boolean(fresh);
    if (!fresh) return;
    const isDeferred = !byUser && isBeingRead();
    newsButton.hidden = !isDeferred || fingerprint(fresh) === fingerprint(content);
    if (newsButton.hidden) replacePart(byId("job-as-of"), page);
    if (!isDeferred) for (const part of document.querySelectorAll("[data-fresh]")) replacePart(part, page);
    liveCheckbox.parentElement.hidden = !isChanging();
    if (byUser && form) byId("job-announcer").textContent = byId("job-count").textContent;
  }

  function search() {
    const filled = [...new FormData(form)].filter(([, value]) => value);
    history.replaceState(null, "", `/jobs?${new URLSearchParams(filled)}`);
    load(true);
  }

  form?.addEventListener("input", () => { clearTimeout(typing); typing = setTimeout(search, TYPING_MS); });
  form?.addEventListener("submit", () => clearTimeout(typing));
  newsButton.addEventListener("click", () => { liveCheckbox.focus(); load(true); });
  liveCheckbox.parentElement.hidden = !isChanging();
  setInterval(() => {
    if (liveCheckbox.checked && !document.hidden && !currentRequest && isChanging()) load(false);
  }, EVERY_MS);
  if (!form && isChanging()) load(false);
})();
