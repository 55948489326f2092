// The buttons that resize a VM, and edit its settings and its expiry. Their dialogs are loaded when they are first needed.
import { changeVm } from "../../actions/vms.js";
import { whyNoChange } from "../../store/store.js";

const load = () => import("./edit-dialogs.js");

/** @param {Vm} vm @returns {Action} */
export const resize = (vm) => ({
  label: "Resize…",
  reason: whyNoChange("vm"),
  run: async () => (await load()).askToResize(vm),
});

/** @param {Vm} vm @returns {Action} */
export const editSettings = (vm) => ({
  label: "Edit settings…",
  reason: whyNoChange("vm"),
  run: async () => (await load()).askForSettings(vm),
});

/** @param {Vm} vm @returns {Action} */
export const setExpiry = (vm) => ({
  label: vm.expires_at ? "Change the expiry…" : "Set an expiry…",
  reason: whyNoChange("vm") || (vm.protected ? "A protected VM never expires." : ""),
  run: async () => (await load()).askForExpiry(vm),
});

/** @param {Vm} vm @returns {Action} */
export const endExpiry = (vm) => ({
  label: "End the expiry",
  reason: whyNoChange("vm"),
  run: () => changeVm(vm, { expires: "never" }),
});

/** @param {Vm} vm @returns {Action} */
export const takeBack = (vm) => ({
  label: "Take back",
  reason: whyNoChange("vm"),
  run: async () => (await load()).takeBack(vm),
});
