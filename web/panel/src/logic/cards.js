// The network cards of a VM. The API has lists for those on bridges, all in the same order.

/** @typedef {{bridge: string, mac?: string, vlans?: string}} Card */

/** @param {{bridges?: string[], macs?: string, vlans?: string}} vm @returns {Card[]} */
export function cardsOf({ bridges = [], macs = "", vlans = "" }) {
  /** @param {string} list @param {number} index */
  const at = (list, index) => list.split(",")[index]?.replace(/^\s*(auto|none)?\s*/, "") || undefined;
  return bridges.map((bridge, index) => ({ bridge, mac: at(macs, index), vlans: at(vlans, index) }));
}

/** The change that gives a VM these cards. It leaves out the lists that stay empty. @param {Vm} vm @param {Card[]} cards */
export const withCards = (vm, cards) => ({
  bridges: cards.map(({ bridge }) => bridge),
  macs: vm.macs ? cards.map(({ mac }) => mac ?? "auto").join(",") : undefined,
  vlans: vm.vlans || cards.some(({ vlans }) => vlans) ? cards.map(({ vlans }) => vlans || "none").join(",") : undefined,
});

/** @param {{cluster_card?: boolean}} vm */
export const hasClusterCard = (vm) => vm.cluster_card !== false;

/** The addresses that work. Without the cluster's card, `ip` is only reserved. @param {Vm} vm */
export const addressesOf = (vm) => [
  ...(vm.ip && hasClusterCard(vm) ? [vm.ip] : []),
  ...(vm.status.lan_addresses ?? []),
];
