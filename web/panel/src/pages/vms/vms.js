// The list of VMs. Its filter and order are in the URL.
import Alpine from "@alpinejs/csp";
import { labelLinks, query } from "../../logic/addresses.js";
import { addressesOf } from "../../logic/cards.js";
import { expiryText } from "../../logic/expiry.js";
import { asksForSafety, filterState, filterVms, withStatus } from "../../logic/filter.js";
import { age, count, fraction, percent, size, sizeOf, UNKNOWN, word } from "../../logic/format.js";
import { memo } from "../../logic/memo.js";
import { diskTotal, keepOrder, sortVms } from "../../logic/order.js";
import { protectionText, replicaText } from "../../logic/replicas.js";
import { vmReason, vmState } from "../../logic/states.js";
import { route, setQuery } from "../../store/route.js";
import { followSafety } from "../../store/safety.js";
import { store } from "../../store/store.js";
import { lazy } from "../../ui/lazy.js";
import { view } from "../../ui/view.js";
import { bulkActions, bulkNote } from "./bulk.js";
import html from "./vms.html";
import { windowed } from "./windowed.js";

const COLUMNS = [
  { id: "name", title: "Name", class: "" },
  { id: "state", title: "State", class: "" },
  { id: "since", title: "For", class: "num mid" },
  { id: "node", title: "Node", class: "" },
  { id: "address", title: "Address", class: "" },
  { id: "cpu", title: "CPU", class: "num" },
  { id: "memory", title: "Memory", class: "num" },
  { id: "disk", title: "Disk", class: "num mid" },
  { id: "template", title: "Template", class: "" },
];

const filter = () => route.query.q ?? "";
const sort = () => route.query.sort ?? "name";

/**
 * Shortcuts for the states that some VM has.
 * @param {readonly Vm[]} vms @param {string} text @param {string | undefined} order
 * @param {import("../../logic/filter.js").Safety} safety
 */
function stateFilters(vms, text, order, safety) {
  const states = [...new Set(["running", "stopped", ...vms.map(filterState)])];
  const chosen = /(?:^|\s)status=(\S*)/.exec(text)?.[1] ?? "";
  const candidates = filterVms(vms, withStatus(text, ""), safety).vms;
  return ["", ...states].map((state) => ({
    title: state ? word(state) : "All",
    count: candidates.filter((vm) => !state || filterState(vm) === state).length,
    href: `/vms${query({ q: withStatus(text, state), sort: order })}`,
    current: state === chosen ? "true" : null,
  }));
}

/** @param {Vm} vm @returns {Piece} */
function cpu({ status: { cpu_percent }, cpus }) {
  const text = `${percent(cpu_percent)} of ${cpus ?? UNKNOWN}`;
  return { text, class: cpu_percent == null ? "soft" : "", bar: { used: fraction(cpu_percent, 100) } };
}

/** @param {Vm} vm @returns {Piece} */
function memory({ status: { memory_used }, memory }) {
  return {
    text: sizeOf(memory_used, memory),
    class: memory_used == null ? "soft" : "",
    bar: { used: fraction(memory_used, memory) },
  };
}

/** The line below a row: the reason for the VM's state, its expiry, its addresses in the LAN, its lease and its replica. @param {Vm} vm @returns {Cell} */
function note(vm) {
  const { replica, protection, lan_addresses: lan } = vm.status;
  const reason = [vmReason(vm), expiryText(vm, store.now), lan && `In the LAN: ${lan.join(", ")}.`]
    .filter(Boolean)
    .join(" ");
  const lease = protection && vm.desired !== "stopped" ? [protectionText(protection, store.now), " "] : [];
  const copy = replica ? ["Replica ", replicaText(replica, store.now)] : [];
  return lease.length || replica ? [reason && `${reason} `, lease, copy] : reason;
}

export default view(html, (life) => {
  const ticked = Alpine.reactive({ ids: /** @type {ReadonlySet<string>} */ (new Set()) });
  let lastClicked = "";
  let before = { key: "", vms: /** @type {readonly Vm[]} */ ([]) };
  const safety = followSafety(life, () => asksForSafety(filter()));
  const shown = memo(
    () => [store.vms, filter(), sort(), safety()],
    (all, text, order, known) => {
      const { vms, mistake } = filterVms(all, text, known);
      const key = `${order} ${text}`;
      const sorted = sortVms(vms, order);
      before = { key, vms: Object.freeze(key === before.key ? keepOrder(sorted, before.vms) : sorted) };
      return { vms: before.vms, mistake };
    },
  );
  // A ticked VM that the filter hides is not selected, so that no action reaches a row that the user cannot see.
  const selected = memo(
    () => [shown().vms, ticked.ids],
    (vms, ids) => vms.filter((vm) => ids.has(vm.id)),
  );
  /** @param {readonly Vm[]} vms */
  const select = (vms) => Object.assign(ticked, { ids: Object.freeze(new Set(vms.map((vm) => vm.id))) });
  life.watch(filter, () => select(selected()));
  life.watch(
    () => selected().length > 0 && selected().length < shown().vms.length,
    (indeterminate) => Object.assign(life.root.querySelector("thead input") ?? {}, { indeterminate }),
  );
  if (location.hash === "#search") requestAnimationFrame(() => life.root.querySelector("input")?.focus());

  return {
    store,
    filter,
    stateFilters: memo(() => [store.vms, filter(), route.query.sort, safety()], stateFilters),
    shown,
    selected,
    ticked,
    columns: COLUMNS,
    rows: windowed(life, () => shown().vms),
    sections: lazy(async () => (await import("./sections.js")).sections),
    search: (/** @type {string} */ q) => setQuery({ q }),
    /** @param {Vm} vm @param {boolean} isRange from the VM that was clicked before */
    toggle(vm, isRange) {
      const { vms } = shown();
      const ends = [isRange ? lastClicked : vm.id, vm.id].map((id) => vms.findIndex((other) => other.id === id));
      const range = ends[0] < 0 ? [vm] : vms.slice(Math.min(...ends), Math.max(...ends) + 1);
      lastClicked = vm.id;
      select(ticked.ids.has(vm.id) ? selected().filter((other) => !range.includes(other)) : [...selected(), ...range]);
    },
    toggleAll: () => select(selected().length === shown().vms.length ? [] : shown().vms),
    selectNone: () => select([]),
    bulk: () =>
      bulkActions(
        selected(),
        () => select([]),
        () => select(shown().vms),
      ),
    bulkNote: () => bulkNote(selected()),
    summary() {
      const { vms } = shown();
      const total =
        vms.length === store.vms.length ? count(vms.length, "VM") : `${vms.length} of ${count(store.vms.length, "VM")}`;
      const cpus = vms.reduce((sum, vm) => sum + (vm.cpus ?? 0), 0);
      return `${total} with ${count(cpus, "CPU")} and ${size(vms.reduce((sum, vm) => sum + (vm.memory ?? 0), 0))} of memory`;
    },
    direction: (/** @type {string} */ id) => ({ [id]: "ascending", [`-${id}`]: "descending" })[sort()] ?? null,
    sortLink: (/** @type {string} */ id) => `/vms${query({ q: filter(), sort: sort() === id ? `-${id}` : id })}`,
    vmLink: (/** @type {Vm} */ vm) => `/vms/${vm.name}${query({ q: filter() })}`,
    since: (/** @type {Vm} */ vm) => age(vm.status.silent ? vm.status.silent.since : vm.status.since, store.now),
    address: (/** @type {Vm} */ vm) => addressesOf(vm)[0],
    disk: (/** @type {Vm} */ vm) => size(diskTotal(vm) || undefined),
    cpu,
    memory,
    vmState,
    note,
    labelLinks,
  };
});
