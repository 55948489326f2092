// The menu of the rarer actions of a VM.
import { askToDelete } from "../../actions/delete-vms.js";
import { replicaActions } from "../../actions/replicas.js";
import { changeVm, moveVms, power, whyNoPower, whyNotAtOwner } from "../../actions/vms.js";
import { read, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { hasClusterCard } from "../../logic/cards.js";
import { isIso, NO_ISO, templateLabel } from "../../logic/templates.js";
import { go } from "../../store/route.js";
import { putVm, store, whyNoChange, whyNotAllowed } from "../../store/store.js";
import { ask, optionsOf } from "../../ui/dialog.js";
import { menu } from "../../ui/menu.js";
import { askToDownload, askToRun, askToUpload } from "./agent.js";
import { editSettings, resize, setExpiry } from "./edit.js";
import { askForTemplate, askToRelease, showFile } from "./leaving.js";
import { powerAction, whyDeleting } from "./power.js";

/** @param {Vm} vm */
function askToForceOff(vm) {
  ask({
    title: `Force ${vm.name} off?`,
    text: "This is like pulling the plug. The guest loses everything that it has not written to its disks. The command is waifuctl stop --force.",
    submit: "Force off",
    risk: true,
    run: () => power(vm, "Stop", "?grace=0"),
  });
}

/** @param {Vm} vm */
function askToRename(vm) {
  ask({
    title: `Rename ${vm.name}`,
    fields: [
      {
        name: "name",
        label: "New name",
        value: vm.name,
        required: true,
        hint: "Its name in the cluster's DNS changes too.",
      },
    ],
    submit: "Rename",
    run: async ({ name }) => putVm(await send("POST", `/vms/${vm.id}/rename`, { name })),
  });
}

/** @param {Vm} vm @param {string} [snapshot] */
export async function askToCopy(vm, snapshot) {
  /** @type {Api.Forward[]} */
  const forwards = hasClusterCard(vm) ? await read(`/net/forwards${query({ vm: vm.name })}`) : [];
  const joined = forwards.flatMap(({ labels, opening }) => (labels ? [opening] : [])).join(", ");
  const isPassive = store.settings.some(({ name }) => name === "passive") && Object.keys(vm.labels).length > 0;
  const note =
    joined &&
    ` ${isPassive ? "If you make it active," : "It keeps the labels, so"} it also gets connections to ${joined}.`;
  /** @type {Field} */
  const active = {
    name: "active",
    kind: "check",
    label: "Make it active: forwards and rules treat it like the original",
  };
  ask({
    title: snapshot ? `Copy the snapshot ${snapshot}` : `Copy ${vm.name}`,
    text: `The new VM gets copies of all disks and settings, and runs on ${vm.node}.${note}`,
    fields: [
      { name: "to", label: "Name of the new VM", value: `${vm.name}-copy`, required: true },
      { name: "stopped", kind: "check", label: "Leave it stopped" },
      ...(isPassive ? [active] : []),
    ],
    submit: "Copy",
    async run({ to, stopped, active }) {
      const options = { to, snapshot, stopped: stopped && "true", active: active && "true" };
      putVm(await send("POST", `/vms/${vm.id}/copy${query(options)}`));
      go(`/vms/${to}`);
    },
  });
}

/** @param {Vm} vm */
function askToRecreate(vm) {
  const own = store.templates.some(({ name }) => name === vm.template.name);
  const options = store.templates.map((template) => ({ value: template.name, label: templateLabel(template) }));
  ask({
    title: `Recreate ${vm.name}?`,
    text: "Its root disk is replaced by a new one from the template, or by an empty one for an ISO. Its name, address and data disks stay. The command is waifuctl reinit.",
    fields: [
      {
        name: "template",
        kind: "select",
        label: "Template",
        options: own ? options : [{ value: "", label: "Choose one" }, ...options],
        value: own ? vm.template.name : "",
      },
    ],
    confirm: vm.name,
    submit: `Recreate ${vm.name}`,
    cancel: "Keep it",
    risk: true,
    async run({ template }) {
      if (!template) throw new Error("choose a template");
      if (store.templates.some((one) => one.name === template && isIso(one))) await changeVm(vm, { cd: template });
      putVm(await send("POST", `/vms/${vm.id}/reinit${query({ template })}`));
    },
  });
}

/** @param {Vm} vm @returns {Action} */
export function bootFromCd(vm) {
  const isos = store.templates.filter(isIso).map(({ name }) => name);
  const isOn = vm.desired !== "stopped";
  /** @type {Field} */
  const force = { name: "force", kind: "check", label: "Power the guest off, without waiting for it to shut down" };
  /** @type {Dialog} */
  const dialog = {
    title: `Boot ${vm.name} from a CD?`,
    text: `The VM ${isOn ? "reboots" : "starts"} from the CD once. Later boots follow its boot order again.`,
    fields: [
      { name: "cd", kind: "select", label: "Image", options: optionsOf(isos), value: vm.cd?.name },
      ...(isOn ? [force] : []),
    ],
    submit: "Boot from the CD",
    risk: isOn,
    async run({ cd, force }) {
      if (cd !== vm.cd?.name) await changeVm(vm, { cd });
      putVm(await send("POST", `/vms/${vm.id}/boot-cd${force ? "?grace=0" : ""}`));
      go(`/vms/${vm.name}/screen`);
    },
  };
  const reason = whyNoChange("vm") || whyDeleting(vm) || (isos.length ? "" : NO_ISO);
  return { label: "Boot from a CD…", reason, run: () => ask(dialog) };
}

/** @param {Vm} vm @returns {Action[]} */
function inGuest(vm) {
  const isAnswering = vm.status.state === "running" && vm.status.agent?.answers;
  const reason = whyNotAtOwner(vm) || (isAnswering ? "" : "No guest agent answers in this VM.");
  return [
    { label: "Run a command…", reason, run: () => askToRun(vm) },
    { label: "Download a file…", reason, run: () => askToDownload(vm) },
    { label: "Upload a file…", reason, run: () => askToUpload(vm) },
  ];
}

/** @param {Vm} vm @returns {Action[][]} */
function entries(vm) {
  const whyNot = whyNoChange("vm") || whyDeleting(vm);
  const whyKept = whyNot || (vm.protected ? "It is protected. Remove the protection in its settings first." : "");
  const whyOff = vm.status.state === "stopped" ? "It is not running." : "";
  return [
    [resize(vm), editSettings(vm), setExpiry(vm), { label: "Rename…", reason: whyNot, run: () => askToRename(vm) }],
    [
      ...(vm.desired === "running" ? [powerAction(vm, "Pause", whyOff)] : []),
      { label: "Force off…", reason: whyNoPower([vm]) || whyOff, run: () => askToForceOff(vm) },
      bootFromCd(vm),
    ],
    [moveVms([vm], whyNot || whyNotAtOwner(vm)), ...replicaActions([vm], whyNot)],
    [
      { label: "Copy…", reason: whyNot || whyNotAtOwner(vm), run: () => askToCopy(vm) },
      {
        label: "Make a template…",
        reason: whyNoChange("operator") || whyNotAtOwner(vm),
        run: () => askForTemplate(vm),
      },
      { label: "Export as a file…", reason: whyNotAllowed("vm"), run: () => showFile(vm) },
    ],
    inGuest(vm),
    [
      { label: "Release to libvirt…", risk: true, reason: whyNoChange("admin"), run: () => askToRelease(vm) },
      { label: "Recreate…", risk: true, reason: whyKept, run: () => askToRecreate(vm) },
      { label: "Delete…", risk: true, reason: whyKept, run: () => askToDelete([vm], () => go("/vms")) },
    ],
  ];
}

/** The entries follow the VM's state while the menu is open. @param {() => Vm} vm */
export const vmMenu = (vm) => menu(`Actions of ${vm().name}`, () => entries(vm()));
