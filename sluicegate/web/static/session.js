// The half of a login that is not in the cookie: the session's token (see sluicegate/web/access/sessions.py).
// It is kept in localStorage, which a page on another port cannot read, and is added to every request.
// This script runs before the page is drawn, so that the token does not stay in the address bar.
"use strict";

const session = (() => {
  const { token: pageToken, loginUrl } = document.documentElement.dataset;

  // Storage may be full or forbidden. The token then stays in the address, as it does without JavaScript.
  function readStored() {
    try { return localStorage.getItem("token"); } catch { return null; }
  }

  // The stored token is newer than the page's if the reviewer has logged in again in another tab.
  const token = () => readStored() ?? pageToken;
  const headers = () => ({ "x-form-token": token() });

  // It edits the text of the query, because URLSearchParams would encode the other parameters differently.
  function setToken(address, value) {
    const url = new URL(address, location.href);
    const others = url.search.slice(1).split("&").filter((part) => part && !part.startsWith("token="));
    url.search = [...others, ...value ? [`token=${value}`] : []].join("&");
    return url.href;
  }

  const withToken = (address) => setToken(address, token());

  // A link has the token only while it is followed, so "Copy link" never copies the token.
  function addTokenToLink(event) {
    const link = event.target.closest("a[href]"), href = link?.getAttribute("href");
    if (!link || event.defaultPrevented || event.button > 1 || link.origin !== location.origin) return;
    if (link.hash && link.pathname === location.pathname && link.search === location.search) return;
    link.href = withToken(href);
    const followed = link.href;
    setTimeout(() => { if (link.href === followed) link.setAttribute("href", setToken(href, "").slice(location.origin.length)); });
  }

  // JSON has no script that could take the token out of the address again, so this page shows the JSON itself.
  async function showJson() {
    const response = await fetch(location.href, { headers: headers() });
    document.querySelector("main").replaceChildren(Object.assign(document.createElement("pre"), { className: "json", textContent: await response.text() }));
  }

  // Back and Reload go through resume.html, so the browser cannot restore the scroll position by itself.
  function resume() {
    try { sessionStorage.setItem("scroll", history.state?.scroll ?? 0); } catch { /* the page then starts at the top */ }
    location.replace(withToken(location.href));
  }

  function restoreScroll() {
    const top = readStored() && Number(sessionStorage.getItem("scroll"));
    if (!top) return;
    sessionStorage.removeItem("scroll");
    scrollTo({ top, behavior: "instant" });
  }

  if (pageToken) {
    addEventListener("DOMContentLoaded", restoreScroll);
    addEventListener("scrollend", () => history.replaceState({ ...history.state, scroll: scrollY }, ""));
    if (readStored() !== pageToken) { // the old token goes first, so that it does not stay if storage is full
      try { localStorage.removeItem("token"); localStorage.setItem("token", pageToken); } catch { /* see readStored */ }
    }
    if (readStored() && /[?&]token=/.test(location.search)) history.replaceState(history.state, "", setToken(location.href, ""));
    for (const name of ["click", "auxclick"]) addEventListener(name, addTokenToLink);
  } else if (loginUrl) { // resume.html: the browser came with the cookie alone
    if (!readStored()) location.replace(loginUrl + location.hash);
    else if (location.pathname.startsWith("/api/")) addEventListener("DOMContentLoaded", showJson);
    else resume();
  }
  return { headers, withToken };
})();
