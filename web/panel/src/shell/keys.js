// The keyboard shortcuts and their help.
import { go } from "../store/route.js";
import { store } from "../store/store.js";
import { ask, openDialog } from "../ui/dialog.js";

/** @param {string} text @returns {Piece} */
const typed = (text) => ({ text, class: "mono" });

export function showHelp() {
  ask({
    title: "Keys and search",
    text: "A VM is listed if it matches all words of the search.",
    lines: [
      [typed("/ or Ctrl+K"), "Search VMs"],
      [typed("?"), "Show this help"],
      [typed("Esc"), "Close a dialog"],
      [typed("web"), "Part of the name"],
      [typed("web-*"), "The whole name"],
      [typed("10.77.1."), "Start of the address"],
      [typed("node=n1 status=running"), "Node and state"],
      [typed("template=debian-13"), "Template"],
      [typed('team="web shop"'), "Label"],
    ],
  });
}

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
    if (!isWanted || openDialog() || !store.session) return;
    event.preventDefault();
    if (event.key === "?") showHelp();
    else focusSearch();
  });
}
