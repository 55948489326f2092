// The first tab of a VM: charts, details and its latest events.
import { isOnCeph } from "../../actions/failover.js";
import { labelLinks } from "../../logic/addresses.js";
import { moment, size, word } from "../../logic/format.js";
import { newestFirst } from "../../logic/history.js";
import { diskTotal } from "../../logic/order.js";
import { replicaText } from "../../logic/replicas.js";
import { resource } from "../../store/resource.js";
import { store } from "../../store/store.js";
import { eventList, factList } from "../../ui/lists.js";
import { view } from "../../ui/view.js";
import { charts } from "./charts.js";
import { editSettings, RESTART_POLICIES, resize } from "./edit.js";
import html from "./summary.html";

/** @param {Vm} vm @returns {[string, Cell][]} */
function facts(vm) {
  const { name, version } = vm.template;
  return [
    ["Description", vm.description ?? ""],
    ["CPUs", vm.cpus],
    ["Memory", size(vm.memory)],
    ["Disks", size(diskTotal(vm) || undefined)],
    ["Replica", vm.status.replica ? replicaText(vm.status.replica, store.now) : ""],
    ["Failover", vm.failover || isOnCeph(vm) ? word(vm.failover ?? "manual") : ""],
    ["Template", name ? [{ text: name, href: `/templates/${name}` }, ` ${version.slice(0, 8)}`] : undefined],
    ["cloud-init", vm.status.cloud_init_done ? "Finished" : ""],
    ["Restarts", RESTART_POLICIES.find(({ value }) => value === vm.restart)?.label ?? vm.restart],
    ["Recent crashes", vm.status.restarts || ""],
    ["Starts with its node", vm.autostart === false ? "No" : "Yes"],
    ["Protected", vm.protected ? "Yes" : ""],
    ["Labels", Object.keys(vm.labels).length ? labelLinks(vm.labels) : "None"],
    ["Its node must have", vm.node_labels ?? ""],
    ["Spread by", vm.spread ?? ""],
    ["Created", moment(vm.created_at, store.now)],
  ];
}

/** @param {() => Vm} vm */
export function summaryTab(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<Api.History>} */
    const history = resource(life, () => `/history/vm/${vm().name}?limit=8`);
    return {
      history,
      charts: charts(vm),
      facts: factList(() => facts(vm())),
      events: eventList(() => history.value && newestFirst(history.value)),
      actions: () => [resize(vm()), editSettings(vm())],
    };
  });
}
