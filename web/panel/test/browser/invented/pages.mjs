// Every page of the invented cluster: its name, its path, and a text that appears when it is complete.

const VM = "/vms/shop-web-1";

export const PAGES = [
  ["overview", "/", "shop-db-1 failed"],
  ["vms", "/vms", "shop-web-1"],
  ["create", "/create", "It would run on"],
  ["vm", VM, /up to \d MiB/],
  ["vm-hardware", `${VM}/hardware`, "uploads"],
  ["vm-snapshots", `${VM}/snapshots`, "before-upgrade"],
  ["vm-cloud-config", `${VM}/cloud-config`, "packages"],
  ["vm-logs", `${VM}/logs`, "login:"],
  ["vm-history", `${VM}/history`, "was changed"],
  ["templates", "/templates", "Fedora 43"],
  ["template", "/templates/debian-13", "Versions kept"],
  ["nodes", "/nodes", "A cordoned node"],
  ["node", "/nodes/yuzu", "clocks agree"],
  ["tasks", "/tasks", "Running in the cluster"],
  ["network", "/network", "laptop"],
  ["access", "/access", "was changed"],
];
