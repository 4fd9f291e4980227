// The pages about policy: links to rules and lines, line numbers, and a question before unsaved text is left.
"use strict";
{
  const BODY_CHARS_MAX = 1000000, LINES_MAX = 5000;
  const editor = document.querySelector(".policy-editor textarea");

  // The server does not see an anchor, so it cannot know on which page of rules it stands.
  const findRule = () => {
    const name = new URLSearchParams(`rule=${location.hash.slice(1)}`).get("rule");
    if (!document.getElementById("rules") || !name.includes("/") || document.getElementById(name)) return;
    if (new URLSearchParams(location.search).get("rule") !== name) location.replace(`/policy?${new URLSearchParams({ rule: name })}${location.hash}`);
  };

  const findLine = () => {
    const line = Number(/^#line-(\d+)$/.exec(location.hash)?.[1]);
    if (!editor || !line) return;
    const at = editor.value.split("\n").slice(0, line).join("\n").length;
    editor.focus({ preventScroll: true });
    editor.setSelectionRange(at, at);
  };

  const fit = () => {
    const gutter = editor.previousElementSibling;
    editor.rows = Math.max(editor.rows, Math.min(LINES_MAX, editor.value.split("\n").length + 2));
    while (gutter.childElementCount < editor.rows) gutter.append(document.createElement("span"));
    const sent = String(new URLSearchParams({ text: editor.value.replaceAll("\n", "\r\n") }));
    editor.setCustomValidity(sent.length > BODY_CHARS_MAX ? editor.dataset.tooLong : "");
  };

  if (editor) {
    let unsaved = false;
    editor.addEventListener("input", () => { unsaved = true; fit(); });
    editor.form.addEventListener("submit", () => { unsaved = false; });
    addEventListener("beforeunload", (event) => { if (unsaved) event.preventDefault(); });
  }
  for (const event of ["load", "hashchange"]) addEventListener(event, () => { findRule(); findLine(); });
}
