// The first tab of a VM: charts, forwards, the firewall, details and its latest events.

import { canFailOver } from "../../actions/failover.js";
import { labelLinks } from "../../logic/addresses.js";
import { moment, size } from "../../logic/format.js";
import { diskTotal } from "../../logic/order.js";
import { isOff, originNote, replicaFact } from "../../logic/origins.js";
import { protectionText } from "../../logic/replicas.js";
import { hasDevice, settingFact, valueIn } from "../../logic/settings.js";
import { resource } from "../../store/resource.js";
import { store } from "../../store/store.js";
import { lazy } from "../../ui/lazy.js";
import { eventList, eventsOf, factList } from "../../ui/lists.js";
import { view } from "../../ui/view.js";
import { editSettings, resize } from "./edit.js";
import html from "./summary.html";

/** The disks and directories of its node that a VM has. @param {Vm} vm */
const leftOut = (vm) =>
  (store.nodes.find(({ name }) => name === vm.node)?.devices ?? [])
    .filter((device) => ["disk", "dir"].includes(device.kind) && hasDevice(vm, device.name))
    .map(({ name }) => name)
    .join(", ");

/** @param {Vm} vm @returns {[string, Cell][]} */
function facts(vm) {
  const { name, version } = vm.template;
  /** @param {Api.VmSetting} setting */
  const isNotable = (setting) =>
    setting.name === "failover"
      ? vm.failover === "automatic" || canFailOver(vm) || isOff(vm, "failover")
      : valueIn(setting, vm) !== setting.default;
  /** @param {Api.VmSetting} setting @returns {[string, Cell]} */
  function withOrigin(setting) {
    const [label, value] = settingFact(setting, { failover: "manual", ...vm });
    return [label, value && [value, originNote(vm, setting.name)]];
  }
  // Those that wait for a start are hardware, and on that tab. The firewall's section shows `outside`.
  const settings = store.settings.filter(
    (setting) => !setting.waits && setting.name !== "outside" && isNotable(setting),
  );
  return [
    ...settings.map(withOrigin),
    ["IPv6 address", vm.status.ipv6 ?? ""],
    ["In the LAN", vm.status.lan_addresses?.join(", ") ?? ""],
    ["Not in snapshots and backups", leftOut(vm)],
    ["CPUs", vm.cpus],
    ["Memory", size(vm.memory)],
    ["Disks", size(diskTotal(vm) || undefined)],
    ["Less safe than was asked", vm.status.origins?.unmet ?? ""],
    ["Replica", replicaFact(vm, store.now)],
    ["If its node is lost", vm.status.protection ? protectionText(vm.status.protection, store.now) : ""],
    ["Template", name ? [{ text: name, href: `/templates/${name}` }, ` ${version.slice(0, 8)}`] : "None"],
    ["cloud-init", vm.status.cloud_init_done ? "Finished" : ""],
    ["Recent crashes", vm.status.restarts || ""],
    ["Labels", Object.keys(vm.labels).length ? labelLinks(vm.labels) : "None"],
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
      charts: lazy(async () => {
        const { charts } = await import("../../ui/charts.js");
        return charts(() => ({ path: `/vms/${vm().id}/usage`, cpus: vm().cpus, memory: vm().memory }));
      }),
      forwards: lazy(async () => (await import("../../actions/forwards.js")).forwardsSection(vm)),
      firewall: lazy(async () => (await import("../../actions/firewall.js")).accessSection(vm)),
      facts: factList(() => facts(vm())),
      events: eventList(() => eventsOf(history.value, vm().id)),
      actions: () => [resize(vm()), editSettings(vm())],
    };
  });
}
