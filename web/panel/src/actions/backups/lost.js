// The button that restores the VMs of a dead node. Its dialog is loaded when it is first needed.
import { whyNot } from "./rights-and-fields.js";

/** @param {string} node @returns {Action} */
export const restoreLost = (node) => ({
  label: "Restore the VMs…",
  name: `Restore the VMs of ${node}`,
  reason: whyNot("operator"),
  run: async () => (await import("./lost-dialog.js")).askToRestoreLost(node),
});
