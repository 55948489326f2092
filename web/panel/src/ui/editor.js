// The editor for a cloud-config as a view. CodeMirror is loaded when it is first shown.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../api/client.js";
import { view } from "./view.js";

/** A plain text area takes CodeMirror's place if that cannot be loaded. */
const HTML = `<div class="editor" :hidden="!!loading.problem"></div>
<template x-if="loading.problem"><div>
  <textarea rows="10" aria-label="Cloud-config" spellcheck="false" x-model="draft.text"></textarea>
  <p class="small" x-text="'The editor could not be loaded: ' + loading.problem.detail"></p>
</div></template>`;

/** @param {{text: string}} draft reactive; the editor reads and writes it @param {() => import("../logic/notes.js").Note[]} notes */
export function cloudConfigEditor(draft, notes) {
  return view(HTML, (life) => {
    const loading = Alpine.reactive({ problem: /** @type {Problem | undefined} */ (undefined) });
    import("./code-mirror.js").then(
      ({ createEditor }) => {
        if (life.signal.aborted) return;
        const host = /** @type {HTMLElement} */ (life.root.querySelector(".editor"));
        const editor = createEditor(host, draft.text, (text) => Object.assign(draft, { text }));
        life.watch(
          () => draft.text,
          () => editor.setText(draft.text),
        );
        life.watch(
          () => JSON.stringify(notes()),
          () => editor.setNotes(notes()),
        );
        life.signal.addEventListener("abort", editor.destroy);
      },
      (error) => Object.assign(loading, { problem: problemOf(error) }),
    );
    return { loading, draft };
  });
}

/** Moves the focus to the first editor below `root`. @param {HTMLElement} root */
export function focusEditor(root) {
  const host = root.querySelector(".editor");
  host?.scrollIntoView({ block: "center" });
  /** @type {HTMLElement | null | undefined} */ (host?.shadowRoot?.querySelector(".cm-content"))?.focus();
}
