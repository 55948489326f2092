// Fills in what the API omits when it is empty, or what a node of another version does not send.

/** @param {Partial<Vm> & {id: string, name: string}} vm @returns {Vm} */
export function completeVm(vm) {
  return Object.freeze({
    ...vm,
    node: vm.node ?? "",
    desired: vm.desired ?? "",
    phase: vm.phase ?? "live",
    generation: vm.generation ?? 0,
    status: { ...vm.status, pending: vm.status?.pending ?? false, state: vm.status?.state ?? "unknown" },
    // A VM without a template has a version of zeros.
    template: vm.template && !/^0+$/.test(vm.template.version) ? vm.template : { name: "", version: "" },
    labels: vm.labels ?? {},
    disks: vm.disks ?? {},
    bridges: vm.bridges ?? [],
  });
}

/** @param {ClusterNode} node @returns {ClusterNode} */
export function completeNode(node) {
  return Object.freeze({
    ...node,
    address: node.address ?? "",
    capacity: node.capacity ?? {},
    reserved: node.reserved ?? {},
    labels: node.labels ?? {},
    pools: node.pools ?? [],
    bridges: node.bridges ?? [],
  });
}

/** In a request, the failover `manual` overrides the safety rules, so it is no default there. @param {Api.VmSetting} setting */
export const asInRequests = (setting) => (setting.name === "failover" ? { ...setting, default: "default" } : setting);
