// The button that restores the VMs of a dead node. Its dialog is loaded when it is first needed.
import { whyNoChange } from "../../store/store.js";

/** @param {string} node @returns {Action} */
export const restoreLost = (node) => ({
  label: "Restore the VMs…",
  name: `Restore the VMs of ${node}`,
  reason: whyNoChange("operator"),
  run: async () => (await import("./lost-dialog.js")).askToRestoreLost(node),
});
