// The head of a VM's page: its state with the reason, its addresses, its expiry, power, pending changes, and the tabs.
import Alpine from "@alpinejs/csp";
import { canFailOver, failOver } from "../../actions/failover.js";
import { query } from "../../logic/addresses.js";
import { addressesOf, hasClusterCard } from "../../logic/cards.js";
import { completeVm } from "../../logic/defaults.js";
import { expiryText } from "../../logic/expiry.js";
import { age, capitalized } from "../../logic/format.js";
import { memo } from "../../logic/memo.js";
import { settingName } from "../../logic/settings.js";
import { stateSince, vmReason, vmState } from "../../logic/states.js";
import { resource } from "../../store/resource.js";
import { route } from "../../store/route.js";
import { store } from "../../store/store.js";
import { lazy } from "../../ui/lazy.js";
import { view } from "../../ui/view.js";
import html from "./details.html";
import { endExpiry, setExpiry, takeBack } from "./edit.js";
import { powerActions, reboot } from "./power.js";
import { summaryTab } from "./summary.js";

/** @type {{id: string, title: string, load(): Promise<(vm: () => Vm) => View>}[]} */
const TABS = [
  { id: "", title: "Summary", load: async () => summaryTab },
  { id: "app", title: "App", load: async () => (await import("./app.js")).appTab },
  { id: "console", title: "Console", load: async () => (await import("./consoles.js")).consoleTab("console") },
  { id: "screen", title: "Screen", load: async () => (await import("./consoles.js")).consoleTab("screen") },
  { id: "hardware", title: "Hardware", load: async () => (await import("./hardware.js")).hardwareTab },
  { id: "snapshots", title: "Snapshots", load: async () => (await import("./snapshots.js")).snapshotsTab },
  { id: "backups", title: "Backups", load: async () => (await import("./backups.js")).backupsTab },
  { id: "cloud-config", title: "Cloud-config", load: async () => (await import("./cloud-config.js")).cloudConfigTab },
  { id: "logs", title: "Logs", load: async () => (await import("./logs.js")).logsTab },
  { id: "history", title: "History", load: async () => (await import("./history.js")).historyTab },
];

const loadMenu = () => import("./menu.js");

/** @param {Vm} first the VM when the page was opened; it stands in during the moment after its deletion */
export function details(first) {
  return view(html, (life) => {
    // Loaded now, so that they still open after the node has failed. A failure is reported when one is opened.
    Promise.allSettled([loadMenu(), ...TABS.map((tab) => tab.load())]);
    const listed = () => store.vms.find(({ id }) => id === first.id) ?? first;
    /** @type {import("../../store/resource.js").Resource<Vm>} */
    const whole = resource(life, () => `/vms/${first.id}`, { seconds: 5 });
    // The list has the answer to a change first. The VM's own document adds the reasons, which lists omit.
    const vm = memo(
      () => [listed(), whole.value],
      (brief, full) =>
        full?.id === brief.id && full.generation >= brief.generation && !whole.problem ? completeVm(full) : brief,
    );
    const tabs = () => TABS.filter(({ id }) => id !== "app" || listed().status.app);
    const currentTab = () => tabs().find(({ id }) => id === route.parts[2]) ?? TABS[0];
    const menu = Alpine.reactive({ shown: /** @type {View | false} */ (false) });
    return {
      vm,
      menu,
      tabs,
      currentTab,
      tab: memo(
        () => [currentTab()],
        (tab) => lazy(async () => (await tab.load())(vm)),
      ),
      tabLink: (/** @type {string} */ id) => `/vms/${vm().name}${id && `/${id}`}${query({ q: route.query.q })}`,
      reason: () => vmReason(vm()),
      /** @returns {Cell} */
      stateLine() {
        const { node } = vm();
        const since = stateSince(vm(), store.tasks);
        return [
          vmState(vm()),
          " on ",
          { text: node, href: `/nodes/${node}` },
          since ? ` for ${age(since, store.now)}` : "",
        ];
      },
      addresses() {
        const { name } = vm();
        const hasCard = hasClusterCard(vm());
        const texts = {
          address: addressesOf(vm())[0],
          name: hasCard && store.net && `${name}.${store.net.domain}`,
          command: hasCard && `waifuctl ssh ${name}`,
        };
        return Object.entries(texts).flatMap(([what, text]) => (text ? [{ what, text }] : []));
      },
      expiry: () => (currentTab().id ? "" : expiryText(vm(), store.now)),
      expiryActions: () => [setExpiry(vm()), endExpiry(vm())],
      changes: () => (["", "hardware", "cloud-config"].includes(currentTab().id) && vm().status.changes) || [],
      fieldName: (/** @type {string} */ field) => capitalized(settingName(field)),
      valueText: (/** @type {string} */ value) => ({ true: "yes", false: "no" })[value] ?? value,
      power: () => [...(vm().status.silent && canFailOver(vm()) ? [failOver([vm()])] : []), ...powerActions(vm())],
      rebootNow: () => ({ ...reboot(vm()), label: "Reboot now…" }),
      takeBack: () => takeBack(vm()),
      why: (/** @type {string} */ text) => text.replace("--memory-max", "Resize"),
      /** @param {HTMLElement} popover @param {boolean} isOpen */
      toggleMenu(popover, isOpen) {
        const { bottom, right } = /** @type {Element} */ (popover.previousElementSibling).getBoundingClientRect();
        popover.style.setProperty("--top", `${bottom + scrollY}px`);
        popover.style.setProperty("--right", `${document.documentElement.clientWidth - right}px`);
        menu.shown = isOpen && lazy(async () => (await loadMenu()).vmMenu(vm));
      },
    };
  });
}
