// What the browser remembers: the theme, public SSH keys, and uploads that wait for their import. Nothing secret belongs here.

/** Takes the place of the storage where the browser's settings forbid it. @type {Map<string, string>} */
const unsaved = new Map();

/** @param {"theme" | "ssh-keys" | "uploads"} name */
export function recall(name) {
  try {
    return unsaved.get(name) ?? localStorage.getItem(name) ?? "";
  } catch {
    return "";
  }
}

/** @param {"theme" | "ssh-keys" | "uploads"} name @param {string} value */
export function remember(name, value) {
  try {
    localStorage.setItem(name, value);
  } catch {
    unsaved.set(name, value);
  }
}

export function applyTheme() {
  document.documentElement.dataset.theme = recall("theme");
}
