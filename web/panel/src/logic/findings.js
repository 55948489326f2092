// What is wrong now: failed VMs, the cluster's advice, and the nodes' checks, as `waifuctl doctor` reports them.
import { vmsWith } from "./addresses.js";
import { backupFindings } from "./coverage.js";
import { capitalized, count, localTimes, sentence } from "./format.js";
import { hasFailed, vmReason } from "./states.js";

/**
 * @typedef {object} Finding
 * @property {"bad" | "warn"} level
 * @property {Cell} title
 * @property {string} text
 * @property {string} [remedy]
 * @property {Piece} [link]
 * @property {string} [cause] the silent node that it follows from
 * @property {string} [seen] the words of the check that found it
 * @property {string} [silentNode] the silent node that it reports
 * @property {Cell[]} [details]
 * @property {{name: string, nodes: string[]}} [check] the check, if its warning can be acknowledged
 */

/** More failed VMs than this are one finding, so that they do not hide the others. */
const FAILED_VMS_MAX = 3;
const LINKED_VMS_MAX = 8;

/** @param {readonly Vm[]} vms @returns {Finding[]} */
function ofVms(vms) {
  const failed = vms.filter(hasFailed);
  if (failed.length > FAILED_VMS_MAX) {
    const text = `The first is ${failed[0].name}. ${vmReason(failed[0])}`;
    return [
      {
        level: "bad",
        title: `${count(failed.length, "VM")} have failed`,
        text,
        link: { text: "Show the VMs", href: "/vms" },
      },
    ];
  }
  return failed.map((vm) => ({
    level: "bad",
    title: [{ text: vm.name, href: `/vms/${vm.name}` }, ` has ${vm.status.state}`],
    text: vmReason(vm),
    link: { text: `Open ${vm.name}`, href: `/vms/${vm.name}` },
  }));
}

/** @param {Api.ClusterStatus | undefined} cluster @returns {Finding[]} */
function ofAdvice(cluster) {
  return (cluster?.advice ?? []).map(({ code, message, remedy, silent_node }) => {
    const [, title, rest] = /^(.*?)(?:[;.] (.*))?$/s.exec(localTimes(message, Date.now())) ?? [];
    return {
      [code === "node_silent" ? "silentNode" : "cause"]: silent_node,
      level: code === "no_quorum" || code === "node_silent" ? "bad" : "warn",
      title: capitalized(title),
      text: rest ? sentence(rest) : "",
      remedy,
    };
  });
}

/** The same finding of several nodes is listed once. @param {readonly Api.NodeReport[]} reports @returns {Finding[]} */
function ofChecks(reports) {
  /** @type {Map<string, {check: Api.Finding, nodes: string[]}>} */
  const groups = new Map();
  for (const { node, findings } of reports) {
    // The cluster's advice already covers the quorum, and `backupFindings` the coverage, except a missing backup of the
    // cluster's state and a missing target.
    const own = findings.filter(
      (f) => f.check !== "quorum" && (f.topic !== "backup coverage" || /--cluster|target add/.test(f.remedy ?? "")),
    );
    for (const check of own.filter((f) => ["warning", "wrong"].includes(f.verdict) && !f.acknowledged)) {
      const key = `${check.topic ?? check.check} ${check.seen}`;
      groups.set(key, { check, nodes: [...(groups.get(key)?.nodes ?? []), node] });
    }
  }
  return [...groups.values()].map(({ check, nodes }) => ({
    level: check.verdict === "wrong" ? "bad" : "warn",
    title: [
      ...nodes.flatMap((node, index) => [index ? ", " : "", { text: node, href: `/nodes/${node}` }]),
      `: ${check.seen}`,
    ],
    text: check.means ? sentence(check.means) : "",
    remedy: check.remedy,
    cause: check.silent_node,
    seen: check.seen,
    check: check.verdict === "warning" ? { name: check.topic ?? check.check, nodes } : undefined,
  }));
}

/** @param {readonly Vm[]} vms @param {string} node @returns {Cell[]} */
function vmsOn(vms, node) {
  const its = vms.filter((vm) => vm.node === node);
  const links = its
    .slice(0, LINKED_VMS_MAX)
    .map(({ name }, at) => [at ? ", " : "", { text: name, href: `/vms/${name}` }]);
  const more = { text: `${its.length - LINKED_VMS_MAX} more`, href: vmsWith("node", node) };
  return its.length ? [["On it: ", links, its.length > LINKED_VMS_MAX ? [" and ", more] : ""]] : [];
}

/** Each consequence ends before the first of its causes that the entry already has. @param {Finding} entry @param {Finding[]} all */
function consequences(entry, all) {
  const said = new Set(entry.text.split(/: |\.$/));
  return all
    .filter(({ cause }) => cause === entry.silentNode)
    .flatMap(({ title, seen }) => {
      if (!seen || !Array.isArray(title)) return [title];
      const clauses = seen.split(": ");
      const repeated = clauses.findIndex((clause) => said.has(clause));
      const news = repeated < 0 ? clauses : clauses.slice(0, repeated);
      for (const clause of news) said.add(clause);
      return news.length ? [[...title.slice(0, -1), `: ${news.join(": ")}`]] : [];
    });
}

/** Makes a silent node one entry, with its VMs and what follows from it. @param {Finding[]} all @param {readonly Vm[]} vms */
function byCause(all, vms) {
  const alone = all.filter(({ cause }) => !cause || !all.some(({ silentNode }) => silentNode === cause));
  return alone.map((finding) => {
    if (!finding.silentNode) return finding;
    return { ...finding, details: [...vmsOn(vms, finding.silentNode), ...consequences(finding, all)] };
  });
}

/**
 * The most urgent first.
 * @param {readonly Vm[]} vms @param {Api.ClusterStatus | undefined} cluster @param {readonly Api.NodeReport[]} reports
 * @param {readonly Api.BackupStatus[]} [backups]
 */
export function findings(vms, cluster, reports, backups = []) {
  const all = [...ofAdvice(cluster), ...ofVms(vms), ...ofChecks(reports), ...backupFindings(backups, vms)];
  return byCause(all, vms).sort((a, b) => Number(b.level === "bad") - Number(a.level === "bad"));
}
