// The tab of an app: its health, services, forwards and logs, and the buttons that change its stack.
import { newWork, progressOf, works } from "../../actions/apps.js";
import { forwardsSection } from "../../actions/forwards.js";
import { appState, updateText } from "../../logic/apps.js";
import { age, sizeOf } from "../../logic/format.js";
import { missingRight } from "../../logic/rights.js";
import { resource } from "../../store/resource.js";
import { store } from "../../store/store.js";
import { factList } from "../../ui/lists.js";
import { table } from "../../ui/table.js";
import { view } from "../../ui/view.js";
import html from "./app.html";
import { appActions } from "./app-dialogs.js";
import { appLogs } from "./app-logs.js";

/** @param {Vm} vm @param {Api.App} app @returns {[string, Cell][]} */
function facts(vm, { health = vm.status.app, disk_size, disk_free = 0, outside = [], update }) {
  const problems = (health?.problems ?? []).map((text) => ({ text, class: "reason" }));
  const schedule = vm.update_at && `${vm.update_at}${vm.update_system ? ", also of the system" : ""}`;
  return [
    ["Health", [appState(health?.state), problems]],
    ["Data disk", disk_size ? `${sizeOf(disk_size - disk_free, disk_size)} used` : ""],
    ["Volumes outside the VM", outside.join(", ")],
    ["Last update", update ? updateText(update, store.now) : ""],
    ["Scheduled updates", schedule || "None"],
  ];
}

/** @param {() => Vm} vm */
export function appTab(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<Api.App>} */
    const app = resource(life, () => `/vms/${vm().id}/app`, { seconds: 5 });
    const mayChange = !missingRight(store.session, "vm");
    const none = newWork();
    return {
      app,
      actions: () => (mayChange && app.value ? appActions(vm(), app.value) : []),
      hasWork: () => Boolean(works[vm().id]),
      progress: progressOf(() => works[vm().id] ?? none),
      facts: factList(() => facts(vm(), app.value ?? {})),
      services: table({
        caption: "Services",
        empty: "No services are known.",
        // A service with replicas has several containers.
        rows: () => (app.value || app.problem) && (app.value?.services ?? []).map((one, key) => ({ ...one, key })),
        key: ({ key }) => key,
        columns: [
          { title: "Service", cell: ({ name }) => name },
          { title: "State", class: "lead", cell: ({ state }) => appState(state) },
          { title: "Image", cell: ({ image }) => ({ text: image, class: "clamp" }) },
          { title: "Ports", isLabelled: true, cell: ({ ports }) => ports?.join(", ") || "None" },
          { title: "Runs for", class: "num", isLabelled: true, cell: ({ since }) => age(since, store.now) },
          { title: "Restarts", class: "num", isLabelled: true, cell: ({ restarts }) => restarts },
        ],
      }),
      forwards: forwardsSection(vm),
      logs: mayChange && appLogs(vm, () => app.value),
    };
  });
}
