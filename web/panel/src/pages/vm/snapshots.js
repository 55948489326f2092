// The snapshots of a VM, and the schedules that apply to it.
import { AT_ONCE, saveSchedule } from "../../actions/retention.js";
import { whyNotAtOwner } from "../../actions/vms.js";
import { send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { snapshotRestoreText } from "../../logic/consequences.js";
import { age, word } from "../../logic/format.js";
import { labelsText } from "../../logic/labels.js";
import { resource } from "../../store/resource.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";
import { table } from "../../ui/table.js";
import { view } from "../../ui/view.js";
import { askToCopy } from "./menu.js";
import html from "./snapshots.html";

/** @param {Api.Snapshot} snapshot */
function consistency({ complete, live, frozen }) {
  if (!complete) return "incomplete: a disk is missing";
  if (!live) return "while it was off";
  return frozen ? "file systems frozen" : "like after a power cut";
}

/** @param {Vm} vm */
function askToTake(vm) {
  ask({
    title: `Take a snapshot of ${vm.name}`,
    text: "It contains all disks, but not the memory. The guest keeps running.",
    fields: [{ name: "snapshot", label: "Name", hint: "Optional. By default the name contains the time." }],
    submit: "Take the snapshot",
    run: ({ snapshot }) => send("POST", `/vms/${vm.id}/snapshots${query({ snapshot })}`),
  });
}

/** @param {Vm} vm @param {Api.Snapshot} snapshot @returns {Action[]} */
function snapshotActions(vm, snapshot) {
  const { name, complete, kind } = snapshot;
  const path = `/vms/${vm.id}/snapshots/${name}`;
  const reason =
    whyNoChange("vm") || whyNotAtOwner(vm) || (complete ? "" : "One of its disks is in no available pool.");
  /** @type {Dialog} */
  const restore = {
    title: `Restore ${name}?`,
    text: snapshotRestoreText(vm, snapshot),
    submit: "Restore",
    run: async () => putVm(await send("POST", `${path}/restore`)),
  };
  /** @type {Dialog} */
  const remove = {
    title: `Delete the snapshot ${name}?`,
    text: `${vm.name} can then no longer return to this state. Its present disks do not change.`,
    confirm: name,
    submit: "Delete the snapshot",
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", path),
  };
  const keep = {
    label: "Keep",
    name: `Keep ${name}`,
    reason: whyNotAtOwner(vm),
    run: () => send("POST", `${path}/keep`),
  };
  const whyInUse = kind === "temporary" ? "It belongs to a running job, which deletes it at its end." : "";
  return [
    { label: "Restore…", name: `Restore ${name}`, reason, run: () => ask(restore) },
    { label: "Copy…", name: `Copy ${name}`, reason, run: () => askToCopy(vm, name) },
    ...(["scheduled", "safety"].includes(kind) ? [keep] : []),
    { label: "Delete…", name: `Delete ${name}`, reason: whyNotAtOwner(vm) || whyInUse, run: () => ask(remove) },
  ];
}

/** @param {Vm} vm @param {Api.Schedule | undefined} own */
function askForSchedule(vm, own) {
  ask({
    title: `Schedule snapshots of ${vm.name}`,
    text: "Empty both fields to end the schedule.",
    fields: [
      { name: "every", label: "Take one every", value: own?.every ?? "1d", hint: "For example 1h, 1d or 1w." },
      {
        name: "keep",
        label: "Keep",
        value: own?.keep ?? "7d",
        hint: "24h,7d keeps one for each of the last 24 hours and 7 days.",
      },
      AT_ONCE,
    ],
    submit: "Save the schedule",
    run: ({ every, keep, now }) =>
      saveSchedule("/snapshot-schedules", { vm: vm.id, every: every || undefined, keep: keep || undefined }, now),
  });
}

/** @param {() => Vm} vm */
export function snapshotsTab(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<Api.Snapshot[]>} */
    const snapshots = resource(life, () => `/vms/${vm().id}/snapshots`);
    /** @type {import("../../store/resource.js").Resource<Api.Schedule[]>} */
    const schedules = resource(life, () => "/snapshot-schedules");
    /** @param {Api.Schedule} schedule */
    const applies = ({ vm: name, labels = {} }) =>
      name ? name === vm().name : Object.entries(labels).every(([key, value]) => vm().labels[key] === value);
    /** @param {Api.Schedule} schedule */
    const describe = ({ vm: name, labels = {}, every, keep }) =>
      `Every ${every}, keeping ${keep}${name ? "" : `, for all VMs with ${labelsText(labels, ", ")}`}.`;
    return {
      snapshots,
      schedules,
      take: () => ({ label: "Take a snapshot…", reason: whyNotAtOwner(vm()), run: () => askToTake(vm()) }),
      schedule: () => ({
        label: "Edit the schedule…",
        reason: whyNoChange("vm"),
        run: () =>
          askForSchedule(
            vm(),
            schedules.value?.find((schedule) => schedule.vm === vm().name),
          ),
      }),
      scheduleText: () =>
        schedules.value &&
        (schedules.value.filter(applies).map(describe).join(" ") || "No snapshots are taken automatically."),
      list: table({
        caption: "Snapshots",
        empty: "This VM has no snapshots.",
        rows: () => snapshots.value && [...snapshots.value].reverse(),
        key: (snapshot) => snapshot.name,
        columns: [
          { title: "Name", cell: (snapshot) => snapshot.name },
          { title: "Taken", cell: (snapshot) => `${age(snapshot.created_at, store.now)} ago` },
          { title: "Kind", cell: (snapshot) => word(snapshot.kind) },
          { title: "State of the disks", class: "soft", cell: consistency },
        ],
        actions: (snapshot) => snapshotActions(vm(), snapshot),
      }),
    };
  });
}
