// The list of nodes, and how to add one.
import { cordon, reboot, shutdown, update } from "../actions/nodes.js";
import { send } from "../api/client.js";
import { shellWord } from "../logic/recipe.js";
import { quorumText, updatesText } from "../logic/states.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { nodeTable } from "../ui/node-table.js";
import { view } from "../ui/view.js";
import html from "./nodes.html";

async function addNode() {
  const { token } = await send("POST", "/cluster/join-tokens", { valid_seconds: 3600, uses: 1 });
  ask({
    title: "Add a node",
    text: "Install waifud on the new machine, then run this line there as root. It works for one machine within an hour, and is not shown again.",
    copies: [{ what: "command", text: `echo ${shellWord(token)} | waifud join - && systemctl enable --now waifud` }],
  });
}

export default view(html, () => ({
  add: () => ({ label: "Add a node…", reason: whyNoChange("admin"), run: addNode }),
  settings: () => ({
    label: "Cluster settings…",
    reason: whyNoChange("admin"),
    run: async () => (await import("../actions/objects.js")).askToEdit("cluster"),
  }),
  update,
  reboot,
  shutdown,
  quorum: () => quorumText(store.nodes, store.cluster?.quorum ?? false),
  nodes: nodeTable({
    columns: [
      { title: "Address", class: "wide", cell: (node) => node.address },
      { title: "Version", class: "wide", cell: (node) => node.version },
      { title: "Updates", class: "wide", cell: updatesText },
    ],
    actions: (node) => (node.witness ? [] : [cordon(node)]),
  }),
}));
