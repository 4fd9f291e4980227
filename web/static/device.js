// What belongs to this device: its time zone.
"use strict";

{
  // The server writes times in the zone of this cookie. Until it has it, they are written here.
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone, root = document.documentElement;
  document.cookie = `sluicegate_zone=${encodeURIComponent(zone)}; path=/; max-age=31536000; samesite=lax`;
  for (const time of root.dataset.zone === zone ? [] : document.querySelectorAll("time[title]")) {
    const timeStyle = "seconds" in time.dataset ? "medium" : "short";
    time.textContent = new Date(time.dateTime).toLocaleString(root.lang, { dateStyle: "medium", timeStyle, hourCycle: "h23" });
  }
}
