// The backups of the invented cluster, as the answers of the API by path.

const GIB = 2 ** 30;
const DAY = 1440;

export const SHEET = `# Recovery sheet for backups of waifud. Keep it outside the cluster.
export RESTIC_REPOSITORY='s3:https://s3.example.org/backups'
export RESTIC_PASSWORD='invented'
`;

export function inventBackups(vms, ago) {
  const backup = (byte, vm, minutes, more) => ({
    id: byte.toString(16).repeat(32),
    target: "nas",
    vm,
    former: false,
    node: "kaki",
    created_at: ago(minutes),
    scheduled: true,
    guest: "frozen",
    size: 20 * GIB,
    added: GIB / 4,
    deleting: false,
    ...more,
  });
  const proof = { verified_at: ago(2 * DAY), booted_at: ago(9 * DAY) };
  const exceptions = {
    "ci-runner-1": { state: "none", every: undefined, newest: undefined, verified_at: undefined, booted_at: undefined },
    grafana: { state: "unproven", verified_at: undefined, booted_at: undefined },
    mail: { state: "overdue", newest: backup(0xee, "mail", 4 * DAY), failure: "the target nas has no space left" },
  };
  const statuses = vms.map(({ name, node, status }, index) => ({
    vm: name,
    node,
    state: "ok",
    every: "1d",
    newest: backup(0x10 + index, name, 300 + index * 9),
    ...proof,
    lost: status.silent && `its node ${node} is silent`,
    ...exceptions[name],
  }));
  const ofCluster = backup(0xd4, undefined, 200, { size: 2 ** 22, guest: "off" });
  const ofShop = [
    backup(0xa1, "shop-web-1", 9 * DAY, { verified_at: proof.booted_at, booted_at: proof.booted_at }),
    backup(0xb2, "shop-web-1", 3 * DAY, { target: "offsite", damage: "a block of root.raw is missing" }),
    backup(0xc3, "shop-web-1", 300, { scheduled: false, guest: "running" }),
  ];
  const target = { rate: 100 * 2 ** 20, deleting: 0 };
  return {
    "/backup-status": [{ state: "ok", every: "1d", newest: ofCluster, verified_at: proof.verified_at }, ...statuses],
    "/backups": [backup(0x99, "old-wiki", 40 * DAY, { former: true }), ...ofShop, ofCluster],
    "/backups?vm=shop-web-1": ofShop,
    "/backups/*/directory": [
      { name: "hostname", kind: "file", size: 11, mode: "0644", modified_at: "2024-05-06T12:00:00.000Z" },
      { name: "localtime", kind: "link", size: 27 },
      { name: "nginx & co", kind: "directory", size: 4096 },
    ],
    "/backups/*/file": "shop-web-1\n",
    "/backup-targets": [
      {
        ...target,
        name: "nas",
        location: "/mnt/nas/backups",
        sheet_confirmed: true,
        backups: 212,
        pruned_at: ago(400),
      },
      { ...target, name: "offsite", location: "s3:https://s3.example.org/backups", sheet_confirmed: false, backups: 8 },
    ],
    "/backup-targets/*/sheet": SHEET,
    "/backup-schedules": [
      { cluster: true, target: "nas", every: "1d", keep: "7d" },
      {
        cluster: false,
        labels: {},
        target: "nas",
        every: "1d",
        keep: "7d,4w",
        at: "mon-fri 03:00",
        next_at: ago(-600),
      },
      { cluster: false, labels: { env: "prod" }, target: "offsite", every: "1w", keep: "4w,6mo" },
    ],
    "POST /backups/*/restore": {
      vm: vms.find(({ name }) => name === "shop-web-1"),
      replaced: "shop-web-1-old",
      notes: ["the disk uploads goes to the pool default, because the node has no pool bulk"],
    },
  };
}
