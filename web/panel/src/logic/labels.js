// Labels as text, in the grammar of `labels/typed.rs` in waifud-model. Both are tested with the same examples.

/** The hint of a field for labels. */
export const LABELS_HINT = "KEY=VALUE, separated by commas or lines.";

/** @param {string} text */
const isKey = (text) => /^[a-z\d][\w./-]{0,62}$/i.test(text.trim());

/** The lines of a text that are not blank. @param {string} text */
export const lines = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

/** The items of a list with commas or spaces between them. @param {string} text */
export const words = (text) => text.split(/[\s,]+/).filter(Boolean);

/** Throws if the text is no key of a label. @param {string} text */
export function labelKey(text) {
  if (isKey(text)) return text.trim();
  const rule = "letters, digits, '.', '_', '-' and '/', at most 63, beginning with a letter or digit";
  throw new Error(`"${text.trim().slice(0, 80)}" is not a label key: ${rule}`);
}

/** The keys of a line, each with the text of its value. @param {string} line */
function pairs(line) {
  /** @type {[string, string][]} */
  const all = [];
  let isInQuotes = false;
  for (const part of line.split(",")) {
    const [at, last] = [part.indexOf("="), all.at(-1)];
    if (at >= 0 && (!last || (!isInQuotes && isKey(part.slice(0, at)))))
      all.push([labelKey(part.slice(0, at)), part.slice(at + 1).trimStart()]);
    else if (last) last[1] += `,${part}`;
    else throw new Error(`"${part.trim().slice(0, 80)}" is not a label; write KEY=VALUE`);
    if (all.at(-1)?.[1].startsWith('"') && part.split('"').length % 2 === 0) isInQuotes = !isInQuotes;
  }
  return all;
}

/** Undefined if the text can be understood in two ways. @param {string} typed */
function labelValue(typed) {
  const text = typed.replace(/[\s,]+$/, "");
  if (text.startsWith('"')) return /^"((?:[^"]|"")*)"$/.exec(text)?.[1].replaceAll('""', '"');
  return /\s[a-z\d][\w./-]{0,62}\s*=/i.test(text) ? undefined : text;
}

/** Throws if the text is unclear. @param {string} text @returns {Record<string, string>} */
export function parseLabels(text) {
  const all = new Map();
  for (const [key, typed] of lines(text).flatMap(pairs)) {
    const value = labelValue(typed);
    const advice = "write a comma between labels, or double quotes around the whole value";
    if (value === undefined) throw new Error(`the value of ${key} is unclear; ${advice}`);
    if ((all.get(key) ?? value) !== value)
      throw new Error(`the label ${key} is given with two values, but can have only one`);
    all.set(key, value);
  }
  return Object.fromEntries(all);
}

/** One label as a text that is read as this label. @param {[string, string]} label */
export function labelText([key, value]) {
  const isPlain = !/^["\s]|[\s,]$|[\s,].*=/.test(value);
  return `${key}=${isPlain ? value : `"${value.replaceAll('"', '""')}"`}`;
}

/** @param {Record<string, string>} labels */
export const labelsText = (labels, separator = "\n") => Object.entries(labels).map(labelText).join(separator);

/** The merge patch from one set of labels to another. @param {Record<string, string>} before @param {Record<string, string>} after */
export function labelPatch(before, after) {
  const removed = Object.keys(before).filter((key) => !Object.hasOwn(after, key));
  const changed = Object.entries(after).filter(([key, value]) => before[key] !== value);
  return Object.fromEntries([...removed.map((key) => [key, null]), ...changed]);
}

/**
 * Reads labels to set and to remove. A label to remove is a key, or KEY=VALUE for only that value.
 * @param {string} add @param {string} remove @returns {(before: Record<string, string>) => Record<string, string>}
 */
export function relabelling(add, remove) {
  const [added, exact] = [parseLabels(add), remove.includes("=") ? parseLabels(remove) : undefined];
  const keys = exact ? Object.keys(exact) : words(remove).map(labelKey);
  if (!keys.length && !Object.keys(added).length) throw new Error("enter a label to set or to remove");
  const stays = (/** @type {[string, string]} */ [key, value]) => (exact ? exact[key] !== value : !keys.includes(key));
  return (before) => ({ ...Object.fromEntries(Object.entries(before).filter(stays)), ...added });
}
