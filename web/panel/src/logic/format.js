// Sizes, times and counts as text. A value that is not known is a dash, never zero.

export const UNKNOWN = "–";
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number} bytes */
const unitOf = (bytes) => Math.max(0, Math.min(UNITS.length - 1, Math.floor(Math.log2(bytes) / 10)));

/** @param {number} bytes @param {number} unit */
function inUnit(bytes, unit) {
  const value = bytes / 1024 ** unit;
  return String(Number(value.toFixed(value < 100 ? 1 : 0)));
}

/** @param {number | undefined} bytes */
export function size(bytes) {
  return bytes == null ? UNKNOWN : `${inUnit(bytes, unitOf(bytes))} ${UNITS[unitOf(bytes)]}`;
}

/** "2.9 of 4 GiB". @param {number | undefined} part @param {number | undefined} whole */
export function sizeOf(part, whole) {
  if (whole == null) return size(part);
  if (part == null) return `${UNKNOWN} of ${size(whole)}`;
  const number = inUnit(part, unitOf(whole));
  return `${number === "0" && part > 0 ? size(part) : number} of ${size(whole)}`;
}

/** The exact size as waifuctl and the API take it: "4G". @param {number | undefined} bytes */
export function sizeInput(bytes) {
  if (!bytes) return "";
  const unit = [4, 3, 2, 1].find((power) => bytes % 1024 ** power === 0);
  return unit ? `${bytes / 1024 ** unit}${UNITS[unit][0]}` : String(bytes);
}

/** @param {number | undefined} value */
export const percent = (value) => (value == null ? UNKNOWN : `${Math.round(value)} %`);

/** @param {number | undefined} part @param {number | undefined} whole */
export const fraction = (part, whole) => (part == null || !whole ? undefined : Math.min(1, part / whole));

/** A duration in one unit: "26 min". @param {number} milliseconds */
export function duration(milliseconds) {
  if (Number.isNaN(milliseconds)) return UNKNOWN;
  const seconds = Math.max(0, Math.floor(milliseconds / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86_400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} d`;
}

/** @param {string | undefined} time @param {number} now */
export const age = (time, now) => duration(now - Date.parse(time ?? ""));

/** @param {number} time */
export const clock = (time) => new Date(time).toTimeString().slice(0, 5);

/** The time of day for today, otherwise the date. @param {string | undefined} time @param {number} now */
export function moment(time, now) {
  const date = new Date(time ?? "");
  const today = new Date(now);
  if (Number.isNaN(date.getTime())) return UNKNOWN;
  if (date.toDateString() === today.toDateString()) return clock(date.getTime());
  const [, month, day, year] = date.toDateString().split(" ");
  return `${Number(day)} ${month}${date.getFullYear() === today.getFullYear() ? "" : ` ${year}`}`;
}

/** A message with its RFC 3339 times in local time. @param {string} text @param {number} now */
export const localTimes = (text, now) => text.replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => moment(time, now));

/** "1 VM", "2 VMs". @param {number} number @param {string} noun */
export const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** An identifier of the API as a word: "on_failure" becomes "On failure". @param {string | undefined} id */
export const word = (id) => (id ? capitalized(id.replaceAll("_", " ")) : UNKNOWN);

/** A message of the API as a sentence. A name or command at its beginning keeps its case. @param {string} text */
export function sentence(text) {
  const start = /^(?!waifu)[a-z]+[,;]? /.test(text) ? capitalized(text) : text;
  return /[.?!]$/.test(text) ? start : `${start}.`;
}

/** True if a remedy is a command alone, which can be copied as it is. @param {string} remedy */
export const isCommand = (remedy) =>
  /^(waifuctl|waifud|systemctl|journalctl|apt|timedatectl) [^,;]*$/.test(remedy) &&
  !/ (shows|names|lists|says) /.test(remedy);

/** A size as the API takes it. With a plus before it, it is added to the present one. @param {string} text @param {number} [present] */
export function sizeValue(text, present = 0) {
  const [, number, unit] = /^\+\s*(\d+(?:\.\d+)?)\s*([KMGT])i?B?$/i.exec(text) ?? [];
  return unit ? present + Math.round(Number(number) * 1024 ** " KMGT".indexOf(unit.toUpperCase())) : text;
}

/** @param {Uint8Array} bytes */
export const base64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
