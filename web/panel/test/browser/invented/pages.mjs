// Every page of the invented cluster: its name, its path, and a text that appears when it is complete.

const VM = "/vms/shop-web-1";

export const PAGES = [
  ["overview", "/", "shop-db-1 failed"],
  ["vms", "/vms", "shop-web-1"],
  ["create", "/create", "It would run on"],
  ["vm", VM, /up to \d MiB/],
  ["replica-stale", "/vms/dns-1", "The last round failed"],
  ["replica-silent", "/vms/nextcloud", "Fail over…"],
  ["vm-hardware", `${VM}/hardware`, "uploads"],
  ["vm-snapshots", `${VM}/snapshots`, "before-upgrade"],
  ["vm-backups", `${VM}/backups`, "Damaged"],
  ["vm-cloud-config", `${VM}/cloud-config`, "packages"],
  ["vm-logs", `${VM}/logs`, "login:"],
  ["vm-history", `${VM}/history`, "was changed"],
  ["templates", "/templates", "Fedora 43"],
  ["template", "/templates/debian-13", "Versions kept"],
  ["nodes", "/nodes", "A cordoned node"],
  ["node", "/nodes/yuzu", "clocks agree"],
  ["backups", "/backups", "Webhook"],
  ["backups-all", "/backups/all", "Damaged"],
  ["tasks", "/tasks", "Running in the cluster"],
  ["network", "/network", "laptop"],
  ["access", "/access", "was changed"],
];

/** The dialogs for backups, moves and replicas: a name, a path, and the buttons that lead there. */
export const DIALOGS = [
  ["backups-add", "/backups", "Add a target…"],
  ["backups-add-s3", "/backups", "Add a target…", "An S3 bucket…"],
  ["backups-sheet", "/backups", "Sheet of offsite"],
  ["backups-remove", "/backups", "Remove offsite"],
  ["backups-schedule", "/backups", "Add a schedule…"],
  ["backups-lost", "/backups", "Restore the VMs of ume"],
  ["backups-mail", "/backups", "Set up notifications by mail"],
  ["backups-restore", `${VM}/backups`, "Restore c3c3c3c3"],
  ["backups-plan", `${VM}/backups`, "Restore c3c3c3c3", "Show the plan"],
  ["backups-verify", `${VM}/backups`, "Verify c3c3c3c3"],
  ["backups-files", `${VM}/backups`, "Files in c3c3c3c3", "Open"],
  ["backups-delete", `${VM}/backups`, "Delete c3c3c3c3"],
  ["move-plan", VM, "More actions", "Move…", "Show the plan"],
  ["move-empty", "/nodes/yuzu", "Empty yuzu…"],
  ["replica-menu", VM, "More actions"],
  ["replica-new", "/vms/wiki", "More actions", "Replicate…"],
  ["replica-interval", VM, "More actions", "Change replica interval…"],
  ["replica-delete", "/vms/nextcloud", "More actions", "Delete replica…"],
  ["failover-move", VM, "More actions", "Fail over…"],
  ["failover-node", "/nodes/ume", "Fail over…"],
];
