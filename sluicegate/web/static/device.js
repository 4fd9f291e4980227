// What belongs to this device: its time zone, and push notifications.
"use strict";

{
  // The server writes times in this zone. Until it knows it, they are written here.
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone, root = document.documentElement;
  if (root.dataset.zone !== zone) navigator.sendBeacon("/settings/zone", new URLSearchParams({ zone }));
  for (const time of root.dataset.zone === zone ? [] : document.querySelectorAll("time[title]")) {
    const timeStyle = "seconds" in time.dataset ? "medium" : "short";
    time.textContent = new Date(time.dateTime).toLocaleString(root.lang, { dateStyle: "medium", timeStyle, hourCycle: "h23" });
  }
}

(async () => {
  const token = document.querySelector(".user-menu [name=token]")?.value, box = document.querySelector("#push");
  if (!token || !navigator.serviceWorker || !await navigator.serviceWorker.register("/worker.js")) return;
  const { pushManager } = await navigator.serviceWorker.ready;
  if (!pushManager) return;

  async function sendEndpoint(endpoint) {
    const body = new URLSearchParams({ token, endpoint });
    const response = await fetch("/settings/push", { method: "POST", body, redirect: "error" });
    if (!response.ok) throw new Error(response.status === 400 ? await response.text() : `HTTP ${response.status}`);
    sessionStorage.pushToldIn = token.slice(0, 8);
  }

  function show(state, detail = "") {
    if (!box) return;
    box.querySelector("[role=status]").textContent = `${box.dataset[state]} ${detail}`.trim();
    box.querySelector("#push-switch").disabled = state === "blocked";
    box.querySelector("#push-switch").checked = state === "on";
  }

  const failed = (error) => Notification.permission === "denied" ? show("blocked") : show("failed", error.message);

  async function setPush(on) {
    // Safari asks for the permission only if this is the first thing that a tap does.
    if (on) await Notification.requestPermission();
    await (await pushManager.getSubscription())?.unsubscribe();
    const subscription = on && await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey: box.dataset.key });
    await sendEndpoint(subscription ? subscription.endpoint : "");
    show(on ? "on" : "off");
  }

  box?.addEventListener("change", (event) => setPush(event.target.checked).catch(failed));
  const existing = await pushManager.getSubscription();
  show(existing ? "on" : Notification.permission === "denied" ? "blocked" : "off");
  // Each login renews it, so that it does not expire and ends with that login's logout.
  if (existing && (box || sessionStorage.pushToldIn !== token.slice(0, 8))) await sendEndpoint(existing.endpoint).catch(failed);
})().catch((error) => console.warn("this browser gets no notifications:", error));
