// Output of a guest in a box, always as plain text.
import { plainText } from "../logic/plain-text.js";

const CHARACTERS_MAX = 400_000;

/** The end of a log that has grown. @param {string} log @param {string} more */
export const appended = (log, more) => (log + more).slice(-CHARACTERS_MAX);

/** The box stays at its end unless the user has scrolled up. @param {HTMLElement} box @param {string} output */
export function showLog(box, output, empty = "") {
  const isAtEnd = box.scrollTop + box.clientHeight >= box.scrollHeight - 40;
  box.textContent = plainText(output) || empty;
  if (isAtEnd) box.scrollTop = box.scrollHeight;
}
