// The snapshots of a VM, and the schedules that apply to it.
import { askForSchedule } from "../../actions/snapshot-schedule.js";
import { whyNotAtOwner } from "../../actions/vms.js";
import { send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { everyText, inZone, nextRun } from "../../logic/backups.js";
import { snapshotRestoreText } from "../../logic/consequences.js";
import { age, size, word } from "../../logic/format.js";
import { labelsText } from "../../logic/labels.js";
import { reportFailure } from "../../store/queue.js";
import { resource } from "../../store/resource.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";
import { table } from "../../ui/table.js";
import { view } from "../../ui/view.js";
import { askForTemplate } from "./leaving.js";
import { askToCopy } from "./menu.js";
import html from "./snapshots.html";

/** @param {Api.Snapshot} snapshot */
function consistency({ name, complete, live, frozen }) {
  if (!complete) return "incomplete: a disk is missing";
  if (name.startsWith("lost-")) return "as its lost node left them";
  if (!live) return "while it was off";
  return frozen ? "file systems frozen" : "like after a power cut";
}

/** @param {Vm} vm @param {string} name @param {string} note */
const setNote = (vm, name, note) =>
  send("PUT", `/vms/${vm.id}/snapshots/${name}/note${query({ note: note.replaceAll("\r", "") })}`);

/** @param {Vm} vm */
function askToTake(vm) {
  ask({
    title: `Take a snapshot of ${vm.name}`,
    text: `It contains all disks${vm.desired === "stopped" ? "." : ", but not the memory. The guest keeps running."}`,
    fields: [
      { name: "snapshot", label: "Name", hint: "Optional. By default the name contains the time." },
      { name: "note", kind: "lines", label: "Note" },
    ],
    submit: "Take the snapshot",
    async run({ snapshot, note }) {
      const { name } = await send("POST", `/vms/${vm.id}/snapshots${query({ snapshot })}`);
      // The dialog closes anyway, so that a second try does not take another snapshot.
      if (note) await setNote(vm, name, note).catch((error) => reportFailure(`Note for ${name}`, error));
    },
  });
}

/** @param {Vm} vm @param {Api.Snapshot} snapshot @returns {Action[]} */
function snapshotActions(vm, snapshot) {
  const { name, complete, kind } = snapshot;
  const reason =
    whyNoChange("vm") || whyNotAtOwner(vm) || (complete ? "" : "One of its disks is in no available pool.");
  /** @type {Dialog} */
  const restore = {
    title: `Restore ${name}?`,
    text: snapshotRestoreText(vm, snapshot),
    submit: "Restore",
    run: async () => putVm(await send("POST", `/vms/${vm.id}/snapshots/${name}/restore`)),
  };
  /** @type {Dialog} */
  const remove = {
    title: `Delete the snapshot ${name}?`,
    text: `${vm.name} can then no longer return to this state. Its present disks do not change.`,
    confirm: name,
    submit: "Delete the snapshot",
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", `/vms/${vm.id}/snapshots/${name}`),
  };
  const keep = {
    label: "Keep",
    name: `Keep ${name}`,
    reason: whyNotAtOwner(vm),
    run: () => send("POST", `/vms/${vm.id}/snapshots/${name}/keep`),
  };
  /** @type {Dialog} */
  const note = {
    title: `Note for ${name}`,
    fields: [{ name: "note", kind: "lines", label: "Note", value: snapshot.note }],
    submit: "Save",
    run: (values) => setNote(vm, name, values.note),
  };
  const menu = () => [
    { label: "Edit the note…", reason: whyNotAtOwner(vm), run: () => ask(note) },
    { label: "Copy to a new VM…", reason, run: () => askToCopy(vm, name) },
    { label: "Make a template…", reason: reason || whyNoChange("operator"), run: () => askForTemplate(vm, name) },
  ];
  const whyInUse = kind === "temporary" ? "It belongs to a running job, which deletes it at its end." : "";
  return [
    { label: "Restore…", name: `Restore ${name}`, reason, run: () => ask(restore) },
    ...(["scheduled", "safety"].includes(kind) ? [keep] : []),
    { label: "Delete…", name: `Delete ${name}`, reason: whyNotAtOwner(vm) || whyInUse, run: () => ask(remove) },
    { label: "More…", name: `More for ${name}`, run: () => ask({ title: name, menu }) },
  ];
}

/** @param {() => Vm} vm */
export function snapshotsTab(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<Api.Snapshot[]>} */
    const snapshots = resource(life, () => `/vms/${vm().id}/snapshots`);
    /** @type {import("../../store/resource.js").Resource<Api.Schedule[]>} */
    const schedules = resource(life, () => "/snapshot-schedules?times=true");
    /** @type {import("../../store/resource.js").Resource<Api.ClusterSettings>} */
    const settings = resource(life, () => "/cluster/settings");
    /** @param {Api.Schedule} schedule */
    const applies = ({ vm: name, labels = {} }) =>
      name ? name === vm().name : Object.entries(labels).every(([key, value]) => vm().labels[key] === value);
    /** @param {Api.Schedule} schedule */
    const describe = ({ vm: name, labels = {}, keep, ...rule }) =>
      `Every ${everyText(rule)}${rule.at ? inZone(settings.value) : ""}, keeping ${keep}${name ? "" : `, for all VMs with ${labelsText(labels, ", ")}`}.` +
      (rule.next_at ? ` Next, your time: ${nextRun(rule, store.now)}.` : "");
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
          { title: "Size", class: "num", cell: (snapshot) => size(snapshot.size) },
          { title: "State of the disks", class: "soft", cell: consistency },
          { title: "Note", cell: ({ note = "" }) => ({ text: note, class: "written" }) },
        ],
        actions: (snapshot) => snapshotActions(vm(), snapshot),
      }),
    };
  });
}
