// The page of one VM: /vms/NAME/TAB. The list beside it keeps its filter, and its links keep the tab.
import { query } from "../../logic/addresses.js";
import { asksForSafety, filterVms } from "../../logic/filter.js";
import { memo } from "../../logic/memo.js";
import { sortVms } from "../../logic/order.js";
import { vmState } from "../../logic/states.js";
import { followVm, route, setQuery } from "../../store/route.js";
import { followSafety } from "../../store/safety.js";
import { store, vmIdOf } from "../../store/store.js";
import { view } from "../../ui/view.js";
import { details } from "./details.js";
import html from "./vm.html";

/** The list beside the page shows at most this many VMs, around the current one. */
const RAIL_MAX = 100;

const current = () => store.vms.find((vm) => (route.vmId ? vm.id === route.vmId : vm.name === route.parts[1]));

/**
 * @param {readonly Vm[]} all @param {string} filter @param {string | undefined} name
 * @param {import("../../logic/filter.js").Safety} safety
 */
function rail(all, filter, name, safety) {
  const { vms: matching, mistake } = filterVms(all, filter, safety);
  const vms = sortVms(matching, "name");
  const first = Math.max(0, Math.min(vms.findIndex((vm) => vm.name === name) - RAIL_MAX / 2, vms.length - RAIL_MAX));
  const note = vms.length > RAIL_MAX ? `${vms.length - RAIL_MAX} more match. Narrow the filter to see them.` : "";
  return { vms: vms.slice(first, first + RAIL_MAX), note: mistake || note };
}

export default view(html, (life) => {
  const safety = followSafety(life, () => asksForSafety(route.query.q ?? ""));
  life.watch(
    () => `${route.parts} ${route.vmId} ${current()?.name}`,
    () => {
      const vm = current();
      // This view can still exist for a moment after the user has left for another page.
      if (vm && route.parts[0] === "vms" && route.parts[1]) followVm(vm);
      requestAnimationFrame(() => {
        const entry = life.root.querySelector(".rail [aria-current]");
        if (!(entry instanceof HTMLElement) || !entry.parentElement) return;
        const list = entry.parentElement;
        const offset = entry.offsetTop - list.scrollTop;
        if (offset < 0 || offset > list.clientHeight - entry.offsetHeight)
          list.scrollTop += offset - list.clientHeight / 2;
      });
    },
  );
  return {
    route,
    isCurrent: (/** @type {Vm} */ vm) => vm.id === route.vmId,
    isNameTaken: () => Boolean(vmIdOf(route.parts[1])),
    rail: memo(() => [store.vms, route.query.q ?? "", route.parts[1], safety()], rail),
    content: memo(
      () => [current()?.id],
      () => {
        const vm = current();
        return vm && details(vm);
      },
    ),
    search: (/** @type {string} */ q) => setQuery({ q }),
    listLink: () => `/vms${query({ q: route.query.q })}`,
    railLink: (/** @type {Vm} */ vm) =>
      ["/vms", vm.name, ...route.parts.slice(2)].join("/") + query({ q: route.query.q }),
    /** @param {Vm} vm @returns {Cell} */
    railEntry: (vm) => [
      { shape: vmState(vm).shape, text: vm.name },
      { text: `, ${vmState(vm).text}`, class: "unseen" },
    ],
  };
});
