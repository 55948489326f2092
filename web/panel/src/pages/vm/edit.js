// The buttons that resize a VM and edit its settings. Their dialogs are loaded when they are first needed.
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
export const takeBack = (vm) => ({
  label: "Take back",
  reason: whyNoChange("vm"),
  run: async () => (await load()).takeBack(vm),
});
