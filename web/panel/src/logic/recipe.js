// A request to create a VM, written as a command of waifuctl or as a file for `waifuctl apply`.
import { cardsOf } from "./cards.js";
import { labelText } from "./labels.js";

/**
 * @typedef {object} VmRequest
 * @property {string} [name]
 * @property {string} template
 * @property {number} [cpus]
 * @property {string} [memory]
 * @property {string} [disk]
 * @property {string} [node]
 * @property {string} [node_labels]
 * @property {string} [spread]
 * @property {string} [address]
 * @property {string} [pool]
 * @property {string} [cd]
 * @property {Record<string, string>} [disks]
 * @property {string[]} [bridges]
 * @property {string[]} [forwards]
 * @property {string} [expires]
 * @property {string} [vlans]
 * @property {boolean} [secure_boot]
 * @property {Record<string, string>} [labels]
 * @property {string[]} [ssh_keys]
 * @property {string} [user_data]
 * @property {string} [network_config]
 * @property {boolean} start
 */

/** One word for a POSIX shell. @param {string} text */
export const shellWord = (text) =>
  /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** `--option=VALUE` keeps a value that begins with a dash from being read as an option. @param {string} name @param {string} value */
const option = (name, value) => `${name}${value.startsWith("-") ? "=" : " "}${shellWord(value)}`;

/** The fields that `asCommand` writes by name. Every other one has an option of its own name, or is one of `FLAGS`. */
const WRITTEN =
  /^(name|template|cpus|memory|disks?|node|node_labels|spread|address|pool|cd|bridges|forwards|vlans|secure_boot|labels|ssh_keys|user_data|network_config|start)$/;
/** @type {Record<string, string>} */
const FLAGS = {
  protected: "--protect",
  autostart: "--no-autostart",
  devices: "--device",
};

/** `waifuctl create` has no option for these. @type {Record<string, string>} */
const WITHOUT_OPTION = {
  machine: "the machine type",
  passive: "that it is passive",
  max_loss: "the most that a failover may lose",
};

/** @param {[string, unknown]} field */
function otherOption([name, value]) {
  if (value === undefined || WRITTEN.test(name)) return [];
  if (name in WITHOUT_OPTION) throw new Error(`only a file can set ${WITHOUT_OPTION[name]}`);
  const flag = FLAGS[name] ?? `--${name.replaceAll("_", "-")}`;
  if (typeof value !== "boolean") return [option(flag, String(value))];
  if (/^(cluster_card|multiqueue|generation_id|virtio_mem|any_mac)$/.test(name))
    return [option(flag, value ? "yes" : "no")];
  return value === (name !== "autostart") ? [flag] : [];
}

/** The command needs bash or zsh if it has SSH keys or a network-config, because waifuctl reads them from files. @param {VmRequest} vm */
export function asCommand(vm, count = 1) {
  /** @param {Record<string, string | undefined>} options */
  const given = (options) => Object.entries(options).flatMap(([name, value]) => (value ? [option(name, value)] : []));
  const parts = [
    ["waifuctl create", ...given({ "-n": vm.name })].join(" "),
    given({ "-t": vm.template, "-c": vm.cpus?.toString(), "-m": vm.memory, "-d": vm.disk }).join(" "),
    ...given({ "--node": vm.node, "--node-label": vm.node_labels, "--spread": vm.spread }),
    ...given({ "--address": vm.address, "--pool": vm.pool, "--cd": vm.cd }),
    ...Object.entries(vm.disks ?? {}).map((disk) => option("--add-disk", disk.join("="))),
    ...cardsOf(vm).map(({ bridge, vlans }) => option("--bridge", vlans ? `${bridge}:${vlans}` : bridge)),
    ...(vm.forwards ?? []).map((ports) => option("--forward", ports)),
    ...Object.entries(vm.labels ?? {}).map((label) => option("--label", labelText(label))),
    ...Object.entries(vm.secure_boot ? { ...vm, firmware: "secure" } : vm).flatMap(otherOption),
    ...(count > 1 ? [`--count ${count}`] : []),
  ];
  if (vm.network_config) parts.push(`--network-config <(printf %s ${shellWord(vm.network_config)})`);
  if (vm.ssh_keys?.length) parts.push(`--ssh-key <(printf '%s\\n' ${vm.ssh_keys.map(shellWord).join(" ")})`);
  if (!vm.start) parts.push("--no-start");
  if (!vm.user_data) return parts.join(" \\\n  ");
  let end = "EOF";
  while (vm.user_data.includes(end)) end += "_";
  return `${[...parts, `-u - <<'${end}'`].join(" \\\n  ")}\n${vm.user_data.replace(/\n$/, "")}\n${end}`;
}

/** Characters that YAML forbids, or reads as line ends, outside escapes. */
const UNPRINTABLE = /(?![\n\t])[\p{Cc}\u2028\u2029\ufeff\ufffe\uffff]/gu;

/** JSON that is also YAML. @param {unknown} value */
const quoted = (value) =>
  JSON.stringify(value).replace(UNPRINTABLE, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** A YAML scalar that is read as this text. @param {string} text */
function scalar(text) {
  const isPlain = /^[a-z][\w./-]*$|^\d+[KMGT]$/i.test(text) && !/^(y|n|yes|no|on|off|true|false|null)$/i.test(text);
  return isPlain ? text : quoted(text);
}

/** A literal block where that keeps every byte, otherwise a quoted text. @param {string} text */
function block(text) {
  if (/^\s|\n\s*\n$|\n[ \t]+$/.test(text) || text.search(UNPRINTABLE) >= 0) return scalar(text);
  const rows = text.replace(/\n$/, "").split("\n");
  return `|${text.endsWith("\n") ? "" : "-"}\n${rows.map((row) => row && `  ${row}`).join("\n")}`;
}

/** The value of a field at the top of a YAML document. @param {unknown} value */
export function yamlValue(value) {
  if (typeof value !== "string") return quoted(value);
  return value.includes("\n") ? block(value) : scalar(value);
}

/** @param {{start: boolean, name?: string, forwards?: string[]}} vm with the fields of a request */
export function asFile({ start, forwards = [], ...fields }) {
  const rows = ["kind: vm"];
  for (const [key, value] of Object.entries(/** @type {object} */ (fields))) {
    if (value === null || typeof value === "number" || typeof value === "boolean") rows.push(`${key}: ${value}`);
    else if (typeof value === "string" && /^(user_data|network_config)$/.test(key))
      rows.push(`${key}: ${block(value)}`);
    else if (typeof value === "string") rows.push(`${key}: ${scalar(value)}`);
    else if (Array.isArray(value)) rows.push(`${key}:`, ...value.map((item) => `  - ${scalar(item)}`));
    else if (value) rows.push(`${key}:`, ...Object.entries(value).map(([k, v]) => `  ${scalar(k)}: ${scalar(v)}`));
  }
  if (!start) rows.push("running: false");
  for (const ports of forwards)
    rows.push("---", "kind: forward", `vm: ${scalar(fields.name ?? "")}`, `ports: ${scalar(ports)}`);
  return `${rows.join("\n")}\n`;
}
