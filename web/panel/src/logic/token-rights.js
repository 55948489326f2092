// The role, scope and limits of a token or of a group's rule: as the fields of a form, as a request, and as text.
import { count, size, sizeInput } from "./format.js";
import { LABELS_HINT, labelsText, lines, parseLabels, words } from "./labels.js";
import { OUTSIDE } from "./settings.js";
import { choices, sizeIn } from "./splits.js";

/** @typedef {Partial<Api.ApiTokenCreate>} Rights */

/** @type {Record<string, string>} */
const REACH = { internet: "only the internet", none: "nothing" };

/** @param {Rights} rights */
const cardsOf = ({ bridges = [], vlans = {} }) => [...bridges, ...Object.entries(vlans).map((pair) => pair.join(":"))];

/** A limit of zero is a limit. @param {number | undefined} bytes */
const sizeLimit = (bytes) => (bytes === 0 ? "0G" : sizeInput(bytes));

/** The first is the role. @param {"token" | "group"} holder @param {Rights} [rights] @returns {Field[]} */
export const rightsFields = (holder, rights = {}) => [
  {
    name: "role",
    kind: "select",
    label: "Role",
    value: rights.role ?? "viewer",
    options: [
      { value: "user", label: "User: only start, stop and consoles" },
      { value: "viewer", label: "Viewer: read only" },
      { value: "operator", label: "Operator: also change VMs and templates" },
      { value: "admin", label: "Admin: also nodes and tokens" },
    ],
  },
  {
    name: "scope",
    kind: "lines",
    label: "Scope",
    value: labelsText(rights.scope ?? {}),
    hint: `Optional. ${LABELS_HINT} The ${holder} sees only VMs with all these labels.`,
  },
  {
    name: "backups",
    kind: "check",
    label: "May use the backups of the scope",
    value: rights.backups ? "yes" : "",
    hint: "For an operator with a scope: back up, browse, restore and undelete its VMs.",
  },
  {
    name: "max_vms",
    kind: "number",
    label: "Most VMs in the scope",
    value: rights.max_vms?.toString(),
    hint: "Optional, like the next ones.",
  },
  { name: "max_cpus", kind: "number", label: "Most CPUs in the scope", value: rights.max_cpus?.toString() },
  {
    name: "max_memory",
    label: "Most memory in the scope",
    value: sizeLimit(rights.max_memory),
    split: sizeIn("G"),
    hint: "A VM counts with the memory that it can grow to.",
  },
  { name: "max_disk", label: "Most disk space in the scope", value: sizeLimit(rights.max_disk), split: sizeIn("G") },
  {
    name: "bridges",
    label: "Bridges for the VMs in the scope",
    value: cardsOf(rights).join(", "),
    hint: "Separated by commas. br0:20+30-39 allows VLANs.",
  },
  {
    name: "devices",
    label: "Devices for the VMs in the scope",
    value: rights.devices?.join(", "),
    hint: "Separated by commas.",
  },
  {
    name: "forwards",
    label: "Forwards for the VMs in the scope",
    value: rights.forwards?.join(", "),
    hint: "Ports, ranges and floating addresses, such as 443, 8000-8099, 192.168.1.50.",
  },
  {
    name: "outside",
    kind: "select",
    label: "Its new VMs may reach",
    value: rights.outside ?? "",
    options: choices(["", ...Object.keys(OUTSIDE)], { "": "The default", ...OUTSIDE }),
    hint: `With a scope and no bridges, the default is the internet and the VMs of the scope. A limited ${holder} cannot have bridges.`,
  },
  {
    name: "max_life",
    label: "Longest life of its VMs",
    value: rights.max_life,
    hint: `Such as 2h or 7d, counted from their creation. The ${holder} then cannot protect a VM.`,
  },
];

/** @param {Record<string, string>} values of those fields */
export function rightsRequest(values) {
  const { role, scope, max_vms, max_cpus, max_memory, max_disk } = values;
  const [cards, devices, forwards] = [values.bridges, values.devices, values.forwards].map(words);
  const tagged = cards.filter((card) => card.includes(":")).map((card) => card.split(":"));
  const on = (/** @type {string} */ bridge) =>
    tagged.flatMap(([name, ids]) => (name === bridge ? [ids] : [])).join("+");
  const number = (/** @type {string} */ text) => (text ? Number(text) : undefined);
  return {
    role,
    scope: lines(scope).length ? parseLabels(scope) : undefined,
    backups: values.backups ? true : undefined,
    max_vms: number(max_vms),
    max_cpus: number(max_cpus),
    max_memory: max_memory || undefined,
    max_disk: max_disk || undefined,
    bridges: cards.length ? cards.filter((card) => !card.includes(":")) : undefined,
    vlans: tagged.length ? Object.fromEntries(tagged.map(([bridge]) => [bridge, on(bridge)])) : undefined,
    devices: devices.length ? devices : undefined,
    forwards: forwards.length ? forwards : undefined,
    outside: values.outside || undefined,
    max_life: values.max_life || undefined,
  };
}

/** @param {Rights & {reaches_scope?: boolean}} rights of a token, or of a rule */
export function scopeText(rights) {
  const { scope = {}, devices = [], forwards = [] } = rights;
  const { max_vms, max_cpus, max_memory, max_disk, max_life, outside } = rights;
  const limits = [
    max_vms != null && count(max_vms, "VM"),
    max_cpus != null && count(max_cpus, "CPU"),
    max_memory != null && `${size(max_memory)} of memory`,
    max_disk != null && `${size(max_disk)} of disk`,
    max_life && `a life of ${max_life}`,
  ].filter(Boolean);
  // A token names its limit. A rule has none while the default applies.
  const isScopedRule = !("id" in rights) && rights.role === "operator" && !!rights.scope;
  const isDefault = rights.reaches_scope || (isScopedRule && !outside && !cardsOf(rights).length);
  const limit = isDefault ? "only the internet and each other" : REACH[outside ?? ""];
  const reach = limit ? [limit] : [];
  const lists = Object.entries({ "at most": limits, "VMs reach": reach, bridges: cardsOf(rights), devices, forwards });
  const given = lists.filter(([, list]) => list.length).map(([what, list]) => `${what} ${list.join(", ")}`);
  return [labelsText(scope, ", ") || "All VMs", ...(rights.backups ? ["with backups"] : []), ...given].join("; ");
}
