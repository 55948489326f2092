// The only page of the role `user`: its VMs with their power buttons, and at /vms/NAME the screen and the console of one.
import { addressesOf } from "../../logic/cards.js";
import { memo } from "../../logic/memo.js";
import { sortVms } from "../../logic/order.js";
import { vmReason, vmState } from "../../logic/states.js";
import { followVm, route } from "../../store/route.js";
import { store } from "../../store/store.js";
import { longTable } from "../../ui/long-table.js";
import { view } from "../../ui/view.js";
import { consoleTab } from "./consoles.js";
import { powerAction, powerActions } from "./power.js";
import html from "./user.html";

const TABS = { screen: "Screen", console: "Console" };

const current = () => store.vms.find((vm) => (route.vmId ? vm.id === route.vmId : vm.name === route.parts[1]));

const currentTab = () => (route.parts[2] === "console" ? "console" : "screen");

/** A start also resumes. @param {Vm} vm @returns {Action[]} */
const actionsOf = (vm) =>
  (vm.desired === "paused" ? [powerAction(vm, "Start"), powerAction(vm, "Stop")] : powerActions(vm)).map((action) => ({
    ...action,
    name: `${action.label.replace("…", "")} ${vm.name}`,
  }));

/** @param {Vm} vm @returns {Cell} */
const stateOf = (vm) => [vmState(vm), vmReason(vm) && { text: vmReason(vm), class: "reason" }];

export default view(html, (life) => {
  life.watch(
    () => `${route.parts} ${current()?.name}`,
    () => {
      const vm = current();
      if (vm) followVm(vm);
    },
  );
  /** @template T @param {(vm: Vm) => T} part */
  const ofCurrent = (part) => () => {
    const vm = current();
    return vm && part(vm);
  };
  return {
    vm: current,
    name: ofCurrent((vm) => vm.name),
    state: ofCurrent(stateOf),
    power: ofCurrent(actionsOf),
    tabs: ofCurrent((vm) =>
      Object.entries(TABS).map(([id, title]) => ({
        title,
        href: `/vms/${vm.name}/${id}`,
        current: id === currentTab() ? "page" : null,
      })),
    ),
    frame: memo(
      () => [current()?.id, currentTab()],
      ofCurrent((vm) => consoleTab(currentTab())(() => vm)),
    ),
    list: longTable({
      caption: "Your VMs",
      empty: "You have no VMs. An admin can give you some.",
      rows: () => sortVms(store.vms, "name"),
      key: (vm) => vm.id,
      columns: [
        { title: "Name", cell: (vm) => vm.name },
        { title: "State", class: "lead", cell: stateOf },
        { title: "Address", cell: (vm) => addressesOf(vm).join(", ") },
        { title: "Screen and console", cell: (vm) => ({ text: "Open", href: `/vms/${vm.name}` }) },
      ],
      actions: actionsOf,
    }),
  };
});
