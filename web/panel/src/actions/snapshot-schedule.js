// The dialog for a schedule of snapshots.
import { LABELS_HINT, labelsText, parseLabels } from "../logic/labels.js";
import { ask } from "../ui/dialog.js";
import { AT_ONCE, atField, refuseSecond, saveSchedule } from "./retention.js";

/** @param {Vm | undefined} vm without one, the schedule is for labels @param {Api.Schedule | undefined} own */
export async function askForSchedule(vm, own) {
  /** @type {Field} */
  const labels = {
    name: "labels",
    kind: "lines",
    label: "For all VMs with the labels",
    hint: LABELS_HINT,
  };
  ask({
    title: `Schedule snapshots${vm ? ` of ${vm.name}` : own?.labels ? ` for ${labelsText(own.labels, ", ")}` : ""}`,
    text: "Empty the interval and “Keep” to end the schedule.",
    fields: [
      ...(vm || own ? [] : [labels]),
      { name: "every", label: "Take one every", value: own?.every ?? "1d", hint: "For example 1h, 1d or 1w." },
      await atField(own?.at),
      {
        name: "keep",
        label: "Keep",
        value: own?.keep ?? "7d",
        hint: "6h,7d keeps one for each of the last 6 hours and 7 days.",
      },
      AT_ONCE,
    ],
    submit: "Save the schedule",
    async run({ every, keep, at, now, labels = "" }) {
      const target = vm ? { vm: vm.id } : { labels: own?.labels ?? parseLabels(labels) };
      if (!own) await refuseSecond("/snapshot-schedules", vm ? { vm: vm.name } : target);
      return saveSchedule(
        "/snapshot-schedules",
        { ...target, every: every || undefined, keep: keep || undefined, at: ((every || keep) && at) || undefined },
        now,
      );
    },
  });
}
