// Labels as text with one KEY=VALUE on each line.

/** @param {Record<string, string>} labels */
export function labelsText(labels, separator = "\n") {
  return Object.entries(labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(separator);
}

/** The lines of a text that are not blank. @param {string} text */
export const lines = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** The items of a list with commas or spaces between them. @param {string} text */
export const words = (text) => text.split(/[\s,]+/).filter(Boolean);

/** Throws if a line has no key. @param {string} text @returns {Record<string, string>} */
export function parseLabels(text) {
  const pairs = lines(text).map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`"${line.slice(0, 80)}" is not a label; write KEY=VALUE`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
  return Object.fromEntries(pairs);
}

/** The merge patch from one set of labels to another. @param {Record<string, string>} before @param {Record<string, string>} after */
export function labelPatch(before, after) {
  const removed = Object.keys(before).filter((key) => !Object.hasOwn(after, key));
  const changed = Object.entries(after).filter(([key, value]) => before[key] !== value);
  return Object.fromEntries([...removed.map((key) => [key, null]), ...changed]);
}
