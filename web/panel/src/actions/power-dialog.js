// The question before VMs are stopped or rebooted.
import { query } from "../logic/addresses.js";
import { ask } from "../ui/dialog.js";
import { nameOrCount } from "./vms.js";

const GRACES = [
  { value: "", label: "Wait as long as it takes" },
  { value: "60", label: "Wait up to a minute, then power off" },
  { value: "600", label: "Wait up to ten minutes, then power off" },
  { value: "3600", label: "Wait up to an hour, then power off" },
  { value: "0", label: "Power off at once; unwritten data is lost" },
];
const NAMES_MAX = 8;

/** @param {readonly Vm[]} vms @param {string} label `Stop` or `Reboot` @param {(query: string) => unknown} run */
export function askFirst(vms, label, run) {
  const names = vms.slice(0, NAMES_MAX).map(({ name }) => name);
  const more = vms.length > NAMES_MAX ? ` and ${vms.length - NAMES_MAX} more` : "";
  ask({
    title: `${label} ${nameOrCount(vms)}?`,
    text: vms.length > 1 ? `${names.join(", ")}${more}.` : undefined,
    fields: [{ name: "grace", kind: "select", label: "While a guest shuts down", options: GRACES }],
    submit: `${label} ${nameOrCount(vms)}`,
    risk: true,
    run: ({ grace }) => run(query({ grace })),
  });
}
