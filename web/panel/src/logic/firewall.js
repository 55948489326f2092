// The firewall: the rules that a form stands for, and who reaches a VM as text.
import { count, sentence } from "./format.js";
import { networkOf, sourcesOf } from "./forwards.js";
import { parseLabels, words } from "./labels.js";

/** Longer lists of VMs or rules are cut off. */
const LIST_MAX = 8;

/**
 * One rule for each port and source. As in `net allow`, the labels of `from` together are one source.
 * @param {Record<string, string>} values @returns {Api.NetRuleSpec[]}
 */
export function allowRules({ to, ports, from }) {
  if (!words(ports).length) throw new Error("give a port, or all");
  const parts = sourcesOf(from.replace(/\s*=\s*/g, "="));
  const labels = parts.filter((part) => part.includes("="));
  const networks = parts.filter((part) => !part.includes("="));
  const wrong = networks.find((part) => !/^[\d./]+$/.test(part));
  if (wrong) throw new Error(`"${wrong}" is neither a label such as app=web nor a network such as 10.1.0.0/24`);
  const sources = [
    ...(labels.length ? [{ from: parseLabels(labels.join(",")) }] : []),
    ...networks.map((network) => ({ from_network: networkOf(network) })),
  ];
  return words(ports).flatMap((port) =>
    (sources.length ? sources : [{}]).map((source) => ({ to: parseLabels(to), ports: port, ...source })),
  );
}

/** @param {Cell[]} items @param {string} separator @returns {Cell[]} */
export const shortened = (items, separator) => [
  ...items.slice(0, LIST_MAX).map((item, index) => [index ? separator : "", item]),
  items.length > LIST_MAX ? ` and ${items.length - LIST_MAX} more` : "",
];

/**
 * The answer of a check. Its reason may begin with a name, which must keep its spelling.
 * @param {{from: string, to: string, port: string}} question @param {Api.NetCheck} check @returns {Cell[]}
 */
export function checkText({ from, to, port }, { allowed, condition, reason, note, command }) {
  const sure = allowed ? { shape: "running", text: "Yes" } : { shape: "failed", text: "No" };
  const more = note ? ` ${command ? sentence(note).replace(/\.$/, ":") : sentence(note)}` : "";
  return [
    condition ? { shape: "paused", text: "Perhaps" } : sure,
    `: ${from} ${allowed ? "can" : "cannot"} reach ${to} (${port})${condition ? ` only if ${condition}` : ""}.`,
    { text: `Reason: ${reason}.${more}`, class: "reason" },
  ];
}

/** What a VM reaches itself, by its `outside`. @type {Record<string, string>} */
export const REACHES = {
  internet: "This VM reaches only the internet, and VMs that a rule opens to it.",
  none: "This VM reaches nothing except VMs that a rule opens to it.",
};

/** @param {Api.VmAccess} access */
export function accessText({ closed, rules, shut_out, in_lan }) {
  if (!rules.length) return "No rule concerns this VM, so it accepts all connections.";
  const sentences = [
    closed
      ? "It accepts only what rules allow, and connections from nodes and from the networks that its forwards name."
      : "No rule closes its ports.",
    shut_out && `${count(shut_out, "VM")} cannot reach it.`,
    in_lan && "Rules do not cover its card in the LAN.",
  ];
  return sentences.filter(Boolean).join(" ");
}

/** Who reaches which ports. @param {Api.VmAccess} access @returns {{key: string, who: Cell, ports: string[]}[]} */
export function accessRows({ rules, vms, networks }) {
  if (!rules.length) return [];
  const link = (/** @type {string} */ name) => ({ text: name, href: `/vms/${name}` });
  return [
    ...vms.map((group) => ({
      key: group.vms[0],
      who: ["From ", shortened(group.vms.map(link), ", ")],
      ports: group.ports,
    })),
    ...networks.map(({ network, ports }) => ({
      key: network,
      who: `From ${network === "0.0.0.0/0" ? "any network with a route to it" : network}`,
      ports,
    })),
  ];
}
