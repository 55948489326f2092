// The forwards of the invented cluster: one of each kind.

const HOSTS = [
  { address: "192.0.2.1", node: "kaki" },
  { address: "192.0.2.2", node: "momo" },
  { address: "192.0.2.4", node: "yuzu" },
];

export function inventForwards(all) {
  const vms = (pattern) =>
    all.filter(({ name }) => pattern.test(name)).map(({ id, name }) => ({ id, name, ready: name !== "shop-web-2" }));
  const toVm = (vm) => ({ vm, vms: vms(new RegExp(`^${vm}$`)) });
  const held = (at, node) => ({ at, addresses: [{ address: at, node }] });
  return [
    { opening: "53/udp", ports: "53/udp", from: ["192.0.2.0/24"], addresses: HOSTS, ...toVm("dns-1") },
    { opening: "8080/tcp", ports: "8080:80/tcp", addresses: HOSTS, ...toVm("shop-web-1") },
    { opening: "192.0.2.40", ports: "7443/tcp", cluster: true, vms: [], ...held("192.0.2.40", "yuzu") },
    {
      opening: "192.0.2.50:443/tcp",
      ports: "443/tcp",
      labels: { app: "shop" },
      vms: vms(/^shop-web/),
      ...held("192.0.2.50", "kaki"),
    },
    { opening: "192.0.2.51", ...held("192.0.2.51", "kaki"), ...toVm("mail") },
    { opening: "8000/tcp", ports: "8000/tcp", addresses: HOSTS, ...toVm("paperless") },
  ].map((forward, index) => ({ id: `f${index}`, ...forward }));
}
