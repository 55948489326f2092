// The one store: what the page knows about the cluster, and how old that is. Only sync.js and session.js fill it.
// Its lists are frozen and replaced as a whole.
import Alpine from "@alpinejs/csp";
import { completeVm } from "../logic/defaults.js";
import { missingRight } from "../logic/rights.js";

export const store = Alpine.reactive({
  session: /** @type {Api.Session | undefined} */ (undefined),
  cluster: /** @type {Api.ClusterStatus | undefined} */ (undefined),
  net: /** @type {Api.Net | undefined} */ (undefined),
  vms: /** @type {readonly Vm[]} */ ([]),
  nodes: /** @type {readonly ClusterNode[]} */ ([]),
  templates: /** @type {readonly Api.Template[]} */ ([]),
  /** The plain settings of VMs that the cluster supports. */
  settings: /** @type {readonly Api.VmSetting[]} */ ([]),
  tasks: /** @type {readonly Api.Task[]} */ ([]),
  /** The nodes whose tasks are missing, separated by commas. */
  missingTasks: /** @type {string | null} */ (null),
  /** The descriptions of tokens by id, which only admins can read. */
  tokenNames: /** @type {ReadonlyMap<string, string>} */ (new Map()),
  /** Why a part of the store could not be read, by the name of the part. */
  problems: /** @type {Record<string, Problem | undefined>} */ ({}),
  isLoaded: false,
  connection: /** @type {"connecting" | "live" | "lost"} */ ("connecting"),
  /** When the node last sent something. */
  heardAt: Date.now(),
  /** Why the node's own copy may be out of date: `no_quorum` or `lagging`. */
  stale: "",
  /** Grows after every change in the cluster, so that pages can read their own documents again. */
  revision: 0,
  /** The node's time, updated every second. */
  now: Date.now(),
});

/** Shows the answer to a change at once; its event confirms it later. @param {Api.Vm | Vm} answer */
export function putVm(answer) {
  const vm = completeVm(answer);
  const known = store.vms.find(({ id }) => id === vm.id);
  if (known && known.generation >= vm.generation) return;
  store.vms = Object.freeze(known ? store.vms.map((other) => (other === known ? vm : other)) : [...store.vms, vm]);
}

/** The id of the VM that has this name now. @param {string | undefined} name */
export const vmIdOf = (name) => store.vms.find((vm) => vm.name === name)?.id;

/** Why something that works without a quorum is not possible now. @param {import("../logic/rights.js").Need} need */
export function whyNotAllowed(need) {
  const lost = store.connection === "lost" ? "The node that serves this page does not answer." : "";
  return missingRight(store.session, need) || lost;
}

/** The nodes that can have VMs. */
export const hosts = () => store.nodes.filter((node) => !node.witness);

/** Why a change is not possible now, or an empty text. @param {import("../logic/rights.js").Need} need */
export function whyNoChange(need) {
  const noQuorum = store.cluster?.quorum === false ? "The cluster has no quorum, so it accepts no changes." : "";
  return whyNotAllowed(need) || noQuorum;
}
