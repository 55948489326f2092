// Which VMs are on Ceph. They fail over without a replica.

/** Only the pools of its own node count. @param {Vm} vm @param {readonly ClusterNode[]} nodes */
export function hasAllDisksOnCeph({ node, pool = "default", disk_pools = {} }, nodes) {
  const pools = nodes.find(({ name }) => name === node)?.pools ?? [];
  const used = [pool, ...Object.values(disk_pools)];
  return used.every((wanted) => pools.some(({ name, kind }) => name === wanted && kind === "rbd"));
}
