// The service worker; `sluicegate/web/phone/settings.py` puts CONFIG before it. It stores nothing, so no job stays on a device.

addEventListener("install", () => skipWaiting());
addEventListener("activate", (event) => event.waitUntil(clients.claim()));

// An installed app has no address bar, so it needs a page of its own for when it is offline.
addEventListener("fetch", (event) => {
  const { mode, method, url } = event.request;
  if (mode !== "navigate" || method !== "GET" || new URL(url).pathname.startsWith("/login")) return;
  const offline = () => new Response(CONFIG.offline, { status: 503, headers: { "content-type": "text/html; charset=utf-8" } });
  event.respondWith(fetch(event.request).catch(offline));
});

addEventListener("push", (event) => {
  event.waitUntil(registration.showNotification("Sluicegate", { body: CONFIG.text, icon: CONFIG.icon, tag: "requests", renotify: true }));
});

// Only a window that shows the queue is reused: in another one somebody may be typing.
addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(clients.matchAll({ type: "window" }).then((open) =>
    open.find((client) => new URL(client.url).pathname === "/")?.focus() ?? clients.openWindow("/")));
});
