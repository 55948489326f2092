// The guests' network: forwards, the firewall, subnets, names, and the laptops and phones that may reach the guests.
import { firewallSection } from "../actions/firewall.js";
import { forwardsSection } from "../actions/forwards.js";
import { storageSection } from "../actions/net-storage.js";
import { send } from "../api/client.js";
import { vmsWith } from "../logic/addresses.js";
import { count, moment } from "../logic/format.js";
import { wireguardConfig } from "../logic/wireguard.js";
import { resource } from "../store/resource.js";
import { store, whyNoChange } from "../store/store.js";
import { refresh } from "../store/sync.js";
import { ask } from "../ui/dialog.js";
import { save } from "../ui/download.js";
import { factList } from "../ui/lists.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./network.html";

/** @param {Api.Net} net */
function askToAdd(net) {
  ask({
    title: "Add a laptop or phone",
    text: "This browser creates its WireGuard key. Only the public half is sent to the cluster. waifuctl calls it a peer.",
    fields: [{ name: "name", label: "Name", required: true }],
    submit: "Add it",
    async run({ name }) {
      const { privateKey, publicKey } = (await import("../logic/mesh-key.js")).newKeyPair();
      const { ip } = await send("POST", "/net/peers", { name, key: publicKey });
      const text = wireguardConfig(net, ip, { privateKey });
      ask({
        title: `Configuration of ${name}`,
        text: "Scan the code in the WireGuard app, or download the file and run wg-quick up ./waifu.conf. Both contain the private key, which is not shown again.",
        qr: wireguardConfig(net, ip, { privateKey, forApp: true }),
        copies: [{ what: "configuration", text }],
        action: { label: "Download waifu.conf", run: () => save("waifu.conf", text) },
      });
    },
  });
}

/** @param {Api.Net} net @param {Api.NetPeer} peer @returns {Action[]} */
function peerActions(net, { name, ip }) {
  /** @type {Dialog} */
  const show = {
    title: `Configuration of ${name}`,
    text: "This is the configuration for the present nodes. The cluster does not have the private key.",
    copies: [{ what: "configuration", text: wireguardConfig(net, ip, {}) }],
  };
  /** @type {Dialog} */
  const remove = {
    title: `Remove ${name}?`,
    text: "It can no longer reach the guests.",
    submit: `Remove ${name}`,
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", `/net/peers/${name}`),
  };
  return [
    { label: "Configuration", name: `Configuration of ${name}`, run: () => ask(show) },
    { label: "Remove…", name: `Remove ${name}`, reason: whyNoChange("admin"), run: () => ask(remove) },
  ];
}

export default view(html, (life) => {
  refresh(["net"]);
  /** @type {import("../store/resource.js").Resource<Api.NetPeer[]>} */
  const peers = resource(life, () => "/net/peers");
  return {
    store,
    peers,
    forwards: forwardsSection(),
    firewall: firewallSection,
    storage: storageSection,
    add: () => ({
      label: "Add a laptop…",
      reason:
        whyNoChange("admin") || (store.net?.peers_subnet ? "" : "The cluster's network has no subnet for laptops."),
      run: () => store.net && askToAdd(store.net),
    }),
    facts: factList(() => [
      ["Network of all VMs", store.net?.cidr],
      ["IPv6", store.net && (store.net.ipv6 ?? "Off. Switch it on under Nodes, in Cluster settings.")],
      ["Subnet of laptops", store.net?.peers_subnet],
      ["Names", store.net && { text: `NAME.${store.net.domain}`, class: "mono" }],
    ]),
    subnets: table({
      caption: "Subnets",
      rows: () => store.net?.nodes,
      key: ({ node }) => node,
      columns: [
        { title: "Node", cell: ({ node }) => ({ text: node, href: `/nodes/${node}` }) },
        { title: "Subnet", cell: ({ subnet }) => subnet },
        { title: "Other addresses", class: "drop", cell: ({ foreign_addresses }) => foreign_addresses?.join(", ") },
        { title: "Gateway and DNS", class: "drop", cell: ({ gateway }) => gateway },
        { title: "WireGuard endpoint", class: "mid", cell: ({ mesh }) => mesh?.endpoint },
        {
          title: "In use",
          class: "num",
          cell: ({ node }) => ({
            text: count(store.vms.filter((vm) => vm.node === node).length, "VM"),
            href: vmsWith("node", node),
          }),
        },
      ],
    }),
    laptops: table({
      caption: "Laptops",
      empty: "None yet. A laptop or phone with WireGuard reaches every guest at its address.",
      rows: () => peers.value,
      key: (peer) => peer.name,
      columns: [
        { title: "Name", cell: (peer) => peer.name },
        { title: "Address", cell: (peer) => peer.ip },
        { title: "Added", cell: (peer) => moment(peer.created_at, store.now) },
      ],
      actions: (peer) => (store.net ? peerActions(store.net, peer) : []),
    }),
  };
});
