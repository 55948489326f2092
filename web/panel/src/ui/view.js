// Views: an Alpine template with its data. This is the only place where text is parsed as HTML, and that text is always
// a template from the build.
import Alpine from "@alpinejs/csp";

/** Phones lay tables out as blocks, which removes their implicit roles. */
const ROLES = {
  table: "table",
  "thead, tbody": "rowgroup",
  tr: "row",
  td: "cell",
  "th[scope=col]": "columnheader",
  "th[scope=row]": "rowheader",
};

/** @param {ParentNode} parent */
function addTableRoles(parent) {
  for (const [selector, role] of Object.entries(ROLES)) {
    for (const element of parent.querySelectorAll(selector)) element.setAttribute("role", role);
  }
  for (const template of parent.querySelectorAll("template")) addTableRoles(template.content);
}

/** @param {string} html @param {View["create"]} create @returns {View} */
export const view = (html, create) => Object.freeze({ html, create });

/** @param {HTMLElement} root @param {AbortSignal} signal @returns {Life} */
function lifeOf(root, signal) {
  return {
    root,
    signal,
    watch(read, run) {
      /** @type {unknown} */
      let last = Symbol("nothing yet");
      const effect = Alpine.effect(() => {
        const value = read();
        if (value === last) return;
        last = value;
        // Outside the effect, so that Alpine does not track what `run` reads.
        queueMicrotask(() => signal.aborted || run(value));
      });
      signal.addEventListener("abort", () => Alpine.release(effect));
    },
    every(milliseconds, run) {
      const timer = setInterval(() => document.hidden || run(), milliseconds);
      signal.addEventListener("abort", () => clearInterval(timer));
    },
  };
}

/** Shows a view in `host`, and returns a function that removes it. @param {HTMLElement} host @param {View} shown */
export function mount(host, { html, create }) {
  const ending = new AbortController();
  const root = document.createElement("div");
  root.className = "view";
  root.innerHTML = html;
  root.setAttribute("x-data", "");
  addTableRoles(root);
  Alpine.mutateDom(() => {
    host.append(root);
    Alpine.addScopeToNode(root, create(lifeOf(root, ending.signal)));
    Alpine.initTree(root);
  });
  return () => {
    ending.abort();
    Alpine.mutateDom(() => {
      Alpine.destroyTree(root);
      root.remove();
    });
  };
}
