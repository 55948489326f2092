// Which VMs are on Ceph or NFS. They fail over without a replica.

/** Only the pools of its own node count. @param {Vm} vm @param {readonly ClusterNode[]} nodes */
export function hasAllDisksShared({ node, pool = "default", disk_pools = {} }, nodes) {
  const pools = nodes.find(({ name }) => name === node)?.pools ?? [];
  const used = [pool, ...Object.values(disk_pools)];
  return used.every((wanted) => pools.some(({ name, kind }) => name === wanted && ["rbd", "nfs"].includes(kind)));
}
