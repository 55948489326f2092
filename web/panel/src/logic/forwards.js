// Forwards: the request that a form stands for, the web page behind one, and its state as text.
import { labelsText, parseLabels, words } from "./labels.js";

const HTTP_PORTS = [80, 3000, 5000, 8000, 8008, 8080, 8081, 8096, 8123, 8888, 9000, 9090];
const HTTPS_PORTS = [443, 8443, 9443];

/** An address alone is a network of one. @param {string} text */
export const networkOf = (text) => (text.includes("/") ? text : `${text}/${text.includes(":") ? 128 : 32}`);

/** The items of a field From. Commas alone must not stand for everyone. @param {string} text */
export function sourcesOf(text) {
  if (text.trim() && !words(text).length) throw new Error("From names nobody; to allow everyone, leave it blank");
  return words(text);
}

/**
 * @param {Pick<Api.ForwardCreate, "vm" | "cluster">} target empty for the form's labels
 * @param {Record<string, string>} values @returns {Api.ForwardCreate}
 */
export function forwardRequest(target, { labels, ports, at, from = "" }) {
  if (target.vm && !ports) throw new Error("give ports, or all for the whole floating address");
  if (words(ports ?? "").length > 1) throw new Error("a forward has one port or range; add a forward for each");
  const networks = sourcesOf(from).map(networkOf);
  return {
    ...target,
    labels: labels === undefined ? undefined : parseLabels(labels),
    ports: ports === "all" ? undefined : ports || undefined,
    at: at || undefined,
    from: networks.length ? networks : undefined,
  };
}

/** The URL of a forward that is open and probably leads to a web page. @param {Api.Forward} forward @param {string} browserHost */
export function webUrl({ ports = "", cluster, at, addresses }, browserHost) {
  const [, outer, inner = outer] = /^(\d+)(?::(\d+))?\/tcp$/.exec(ports) ?? [];
  const isSecure = cluster || HTTPS_PORTS.includes(Number(inner));
  if (!outer || !addresses.length || !(isSecure || HTTP_PORTS.includes(Number(inner)))) return undefined;
  // `waifuctl panel` serves on localhost, and the cluster's own address offers only the API. No forward is open at those.
  const isName = !/^([\d.]+|\[.*\]|localhost)$/.test(browserHost);
  const hosts = addresses.map(({ address }) => (address.includes(":") ? `[${address}]` : address));
  const host = !at && (isName || hosts.includes(browserHost)) ? browserHost : hosts[0];
  return `${isSecure ? "https" : "http"}://${host}${outer === (isSecure ? "443" : "80") ? "" : `:${outer}`}`;
}

/** @param {Api.Forward} forward */
export const targetText = ({ vm, labels }) =>
  vm ?? (labels ? `VMs with ${labelsText(labels, ", ")}` : "the panel and the API");

/** The ports in the guest. @param {Api.Forward} forward */
export const guestPorts = ({ ports }) => ports?.replace(/^.*:/, "") ?? "all";

/** @param {Api.Forward} forward */
export function openText({ at, addresses }) {
  if (at) return addresses.length ? `${addresses[0].address}, held by ${addresses[0].node}` : `No node holds ${at}`;
  return addresses.map(({ address, node }) => `${address} (${node})`).join(", ") || "No live host";
}

/** Which VMs get connections. @param {Api.Forward} forward @returns {Cell} */
export function readiness({ vm, cluster, vms }) {
  if (cluster) return "";
  const names = (/** @type {boolean} */ ready) => vms.filter((one) => one.ready === ready).map(({ name }) => name);
  const [ready, others] = [names(true), names(false)];
  if (vm) return ready.length ? { shape: "running", text: "Ready" } : { shape: "off", text: "Not ready" };
  const parts = [ready.length && `Ready: ${ready.join(", ")}`, others.length && `Not ready: ${others.join(", ")}`];
  return { text: parts.filter(Boolean).join(". ") || "No VM has these labels", class: "clamp" };
}
