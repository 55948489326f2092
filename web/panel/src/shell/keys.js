// The keyboard shortcuts.
import { isUser } from "../logic/rights.js";
import { go } from "../store/route.js";
import { store } from "../store/store.js";
import { openDialog, perform } from "../ui/dialog.js";

function focusSearch() {
  const boxes = /** @type {NodeListOf<HTMLInputElement>} */ (document.querySelectorAll("input[type=search]"));
  const visible = [...boxes].find((box) => box.offsetParent);
  if (visible) visible.focus();
  else go("/vms#search");
}

export function listenForKeys() {
  document.addEventListener("keydown", (event) => {
    const [target] = event.composedPath();
    const isTyping =
      target instanceof Element && target.closest("input:not([type=checkbox]), textarea, select, [contenteditable]");
    const isWanted = event.ctrlKey || event.metaKey ? event.key === "k" : !isTyping && "/?".includes(event.key);
    if (!isWanted || openDialog() || !store.session || isUser(store.session)) return;
    event.preventDefault();
    if (event.key === "?") perform({ label: "Help", run: async () => (await import("./menus.js")).showHelp() });
    else focusSearch();
  });
}
