// An invented cluster, as the answers of the API by path. It shows what three small real nodes cannot: many VMs, a
// silent node, a failed VM, running tasks and an hour of usage.
import { readFileSync } from "node:fs";
import { inventApp } from "./apps.mjs";
import { inventBackups } from "./backups.mjs";
import { inventFirewall } from "./firewall.mjs";
import { inventForwards } from "./forwards.mjs";
import { inventObjects } from "./objects.mjs";
import { inventReplicas } from "./replicas.mjs";
import { withSafety } from "./safety.mjs";
import { inventSso } from "./sso.mjs";

const GIB = 2 ** 30;
const ago = (minutes) => new Date(Date.now() - minutes * 60_000).toISOString();
const DAY = 1440;
const VERSION = "9f3c21ab".repeat(8);
const NODES = ["kaki", "momo", "ume", "yuzu"];
const SILENT = "ume";
const NAMES =
  `backup build-arm build-x86-1 build-x86-2 ci-runner-1 ci-runner-2 ci-runner-3 ci-runner-4 dns-1 dns-2 git grafana
  home-assistant immich jellyfin mail nextcloud paperless prometheus shop-db-1 shop-db-2 shop-web-1 shop-web-2 staging-db
  test-nixos vpn wiki`.split(/\s+/);
const STATES = { "shop-db-1": "failed", "ci-runner-4": "preparing", "staging-db": "stopped", "test-nixos": "paused" };

export function inventVm(name, index) {
  const place = index % 13 === 3 ? 2 : [0, 1, 3][index % 3];
  const node = NODES[place];
  const state = STATES[name] ?? "running";
  const memory = [4, 8, 16, 2][index % 4] * GIB;
  const usage = { cpu_percent: (index * 17) % 60, memory_used: memory * (0.3 + ((index * 7) % 10) / 16) };
  const status = { state, since: ago(state === "running" ? ((index * 11) % 80) * DAY + 180 : 4), pending: false };
  if (node === SILENT) status.silent = { since: ago(26) };
  else if (state === "running") Object.assign(status, usage);
  if (state === "failed")
    status.last_error = { message: `pool fast on ${node} is full: its disk needs 20 GiB, and 1.2 GiB are free` };
  return {
    id: `id-${index}`,
    name,
    node,
    status,
    desired: ["stopped", "paused"].includes(state) ? state : "running",
    phase: "live",
    cpus: [2, 4, 8, 2][index % 4],
    memory,
    disk: [20, 40, 120, 10][index % 4] * GIB,
    template: { name: index % 5 === 3 ? "alpine-3.23" : "debian-13", version: VERSION },
    ip: `10.77.${place}.${10 + (index % 240)}`,
    mac: "52:54:00:4d:01:18",
    labels: name.startsWith("shop") ? { app: "shop", env: "prod" } : name.startsWith("ci") ? { team: "ci" } : {},
    restart: "on_failure",
    firmware: "bios",
    cpu_model: "x86-64-v3",
    generation: 1,
    created_at: ago(90 * DAY),
  };
}

function inventNode(name, index, vms) {
  const pool = (pool, size, free) => ({
    name: pool,
    kind: "zfs",
    health: "ok",
    capacity: size * GIB,
    allocated: size * 0.7 * GIB,
    size: size * GIB,
    free: free * GIB,
  });
  return {
    name,
    address: `192.0.2.${index + 1}:7443`,
    panel: `https://192.0.2.${index + 1}:7443`,
    alive: name !== SILENT,
    since: ago(26),
    cordoned: false,
    role: ["learner", "voter", "voter", "leader"][index],
    capacity: { cpus: 64, memory: 128 * GIB, disk: 1800 * GIB },
    reserved: { cpus: 40 + index * 5, memory: (84 + index * 6) * GIB, disk: 900 * GIB },
    used: name === SILENT ? undefined : { cpu: 24 + index * 6, memory: (62 + index * 5) * GIB },
    threads: 32,
    vms: vms.filter((vm) => vm.node === name).length,
    subnet: `10.77.${index}.0/24`,
    kvm: true,
    arch: "x86_64",
    machine: "pc-q35-7.2",
    bridges: name === SILENT ? [] : ["br-lan"],
    pools: name === SILENT ? [] : [pool("default", 1400, 900 - index * 150), pool("fast", 440, 120)],
    labels: { rack: "a" },
    version: "0.1.0",
    updates: index ? {} : { pending: 2, security: 1, packages: ["openssl", "base-files"] },
    joined_at: ago(200 * DAY),
  };
}

function inventUsage() {
  const wave = (step, period) => (Math.sin(step / period) + Math.sin(step ** 1.5 * period) / 4 + 1.4) / 3;
  const samples = Array.from({ length: 120 }, (_, step) => ({
    at: ago((119 - step) / 2),
    cpu: 8 + wave(step, 9) * 20 + (step % 47 === 40 ? 45 : 0),
    memory: (4.6 + wave(step, 20) / 3) * GIB,
    disk_read: wave(step, 5) * 1e6,
    disk_write: wave(step, 7) * 2e6 + (step % 70 === 66 ? 5e6 : 0),
    net_in: wave(step, 6) * 1.5e6,
    net_out: 2e6 + wave(step, 11) * 4e6,
  }));
  return { interval_seconds: 30, samples };
}

function inventEvents() {
  const event = (minutes, name, kind, actor, text) => ({
    id: `${9000 - minutes}.0`,
    at: ago(minutes),
    actor,
    person: actor.id && "admin",
    subject: { kind: "vm", id: `id-${NAMES.indexOf(name)}`, name },
    kind,
    text,
  });
  const admin = { kind: "token", id: "t1" };
  return [
    event(3000, "shop-web-1", "started", { kind: "node", node: "kaki" }),
    event(900, "shop-web-1", "changed", admin, "got the label env=prod"),
    event(600, "shop-web-1", "changed", admin, "got the forward 8080:80/tcp"),
    event(240, "shop-web-1", "changed", admin, "had its disk uploads changed from 100 GiB to 200 GiB"),
    event(200, "shop-web-1", "opened", admin, "had its serial console opened"),
    event(170, "wiki", "changed", { kind: "local", node: "yuzu", uid: 0 }, "got the snapshot before-upgrade"),
    event(32, "shop-web-1", "changed", admin, "had its number of CPUs changed from 2 to 4"),
    event(8, "shop-db-1", "changed", admin, "had its root disk changed from 10 GiB to 30 GiB"),
    event(4, "shop-db-1", "failed", { kind: "node", node: "momo" }),
  ];
}

/** In a path, `*` stands for a name or an id. */
export function inventCluster(count = NAMES.length) {
  const vms = Array.from({ length: count }, (_, index) => inventVm(NAMES[index] ?? `worker-${index}`, index));
  const shown = vms.find(({ name }) => name === "shop-web-1");
  Object.assign(shown, {
    disks: { uploads: 200 * GIB },
    bridges: ["br-lan"],
    bridge_macs: ["52:54:01:4d:01:18"],
    description: "The shop's first web server",
  });
  shown.status.changes = [{ field: "cpus", now: "2", wanted: "4", why: "the guest cannot add CPUs while it runs" }];
  const router = vms.find(({ name }) => name === "vpn");
  Object.assign(router, { cluster_card: false, bridges: ["br-lan"], bridge_macs: ["52:54:01:4d:01:23"] });
  router.status.lan_addresses = ["192.0.2.77"];
  const events = inventEvents();
  const template = (name, size, users) => ({
    name,
    upstream: `catalog:${name}`,
    versions: [
      {
        version: VERSION,
        size: size * 2 ** 20,
        virtual_size: 3 * GIB,
        format: "qcow2",
        nodes: NODES,
        vms: users,
        added_at: ago(9 * DAY),
      },
    ],
  });
  const entry = (name, title) => ({ name, title, usable: true, arch: "x86_64", least_disk: 3 * GIB });
  const snapshot = (name, minutes, kind) => ({
    name,
    created_at: ago(minutes),
    kind,
    live: true,
    frozen: true,
    complete: true,
    disks: [{}],
    size: minutes * 2 ** 20,
    note: kind === "manual" ? "Before nginx 1.28.\nDelete it in March." : undefined,
  });
  const check = (name, seen) => ({ check: name, verdict: "well", seen });
  const silence = {
    code: "node_silent",
    message: `node ${SILENT} is silent since ${ago(26)}; it has 2 VMs, and what they do is not known`,
    remedy: `check the power and the network of ${SILENT}`,
    silent_node: SILENT,
  };
  const mesh = (index) => ({ key: `${"A".repeat(43)}=`, endpoint: `192.0.2.${index + 1}:7444` });
  const answers = {
    "/session": {
      name: "admin",
      person: "admin",
      role: "admin",
      scope: {},
      cookie: true,
      ends_at_sign_out: true,
      expires_at: ago(-600),
    },
    "/cluster": { answered_by: "yuzu", quorum: true, feature_level: 5, advice: [silence] },
    ...inventObjects(),
    "/schema/vm-settings": JSON.parse(readFileSync(new URL("../../vm-settings.json", import.meta.url))),
    "/vms": vms,
    "/nodes": NODES.map((name, index) => inventNode(name, index, vms)),
    "/nodes/*/doctor": {
      node: "yuzu",
      findings: [
        check("clock", "the clocks agree"),
        check("libvirt", "libvirt 9.0 answers"),
        { check: "kvm", verdict: "warning", seen: "there is no KVM", means: "guests are emulated" },
        { check: "peers", verdict: "warning", seen: `${SILENT} does not answer`, silent_node: SILENT },
      ],
    },
    "/templates": [template("alpine-3.23", 180, 5), template("debian-13", 418, 22)],
    "/catalog": [
      entry("alpine-3.23", "Alpine Linux 3.23"),
      entry("debian-13", "Debian 13"),
      entry("fedora-43", "Fedora 43"),
      entry("ubuntu-26.04", "Ubuntu 26.04 LTS"),
    ],
    "/tasks": [
      {
        id: "k1",
        kind: "download",
        object: "template/ubuntu-26.04",
        node: "yuzu",
        started_at: ago(1),
        started_by: "admin",
        done: 0.62 * GIB,
        total: GIB,
      },
      { id: "k2", kind: "replication", object: "vm/git", detail: "to kaki", node: "momo", started_at: ago(3) },
    ],
    "/tasks?all=true": [
      {
        id: "k0",
        kind: "prune",
        object: "target/nas",
        detail: "free space",
        node: "yuzu",
        started_at: ago(9),
        log: [{ at: ago(8), text: "freed 2 GiB" }],
        ended_at: ago(8),
        result: "done",
      },
    ],
    "/events": events,
    "/history/*/*": { objects: [{ events: events.filter(({ subject }) => subject.name === shown.name) }] },
    "/audit": events.slice(1, -1).map(({ id, at, actor, person, ...effect }) => ({
      index: Number(id),
      at,
      actor,
      person,
      token: actor.id && "admin",
      command: "change_vm",
      effects: [effect],
    })),
    "/tokens": [
      { id: "t1", description: "admin", person: "admin", role: "admin", created_at: ago(120), expires_at: ago(-600) },
      {
        id: "t2",
        description: "GitLab runners",
        person: "admin",
        role: "operator",
        scope: { team: "ci" },
        max_vms: 8,
        outside: "internet",
        max_life: "2h",
        forwards: ["8000-8099", "192.0.2.60"],
        created_at: ago(9 * DAY),
        expires_at: ago(-21 * DAY),
      },
    ],
    "/net": {
      cidr: "10.77.0.0/16",
      peers_subnet: "10.77.255.0/24",
      domain: "waifu.internal",
      nodes: NODES.map((node, index) => ({
        node,
        subnet: `10.77.${index}.0/24`,
        gateway: `10.77.${index}.1`,
        mesh: mesh(index),
      })),
    },
    "/net/peers": [{ name: "laptop", ip: "10.77.255.1", created_at: ago(30 * DAY) }],
    "/net/forwards": inventForwards(vms),
    ...inventApp(vms, ago),
    ...inventFirewall(vms, ago),
    ...inventBackups(vms, ago),
    ...inventReplicas(vms, ago),
    ...inventSso(ago),
    "/disks": {
      disks: [
        {
          node: shown.node,
          file: "ec2f6a1e-7c1d-4b0a-9d53-0c8f5e2b7a41.data0-scratch.4.qcow2",
          pool: "default",
          size: 3 * GIB,
          standing: "unclaimed",
          vm_id: shown.id,
          vm: shown.name,
        },
      ],
    },
    "/snapshot-schedules": [{ vm: shown.name, every: "1d", keep: "7d", at: "03:00", next_at: ago(-DAY) }],
    "/vms/*/usage": inventUsage(),
    "/nodes/*/usage": inventUsage(),
    "/domains": [
      {
        name: "Old_Mail",
        vm: "old-mail",
        node: "kaki",
        uuid: "u1",
        running: false,
        cpus: 2,
        memory: 4 * GIB,
        disks: ["/var/lib/libvirt/images/mail.qcow2, 40 GiB"],
        changes: ["its first network card joins the guests' network"],
        losses: ["its sound card"],
        obstacles: [],
      },
    ],
    "/vms/*/disks": { disks: [] },
    "POST /vms/*/migrate": { to: "ume", mode: "live", bytes: 42e9, seconds: 380, left_behind: [], obstacles: [] },
    "/drives": [
      {
        node: "yuzu",
        name: "nvme0n1",
        model: "Example NVMe 1TB",
        serial: "EX01",
        size: 2 ** 40,
        health: "ok",
        wear: 4,
        temperature: 38,
        pools: ["default"],
      },
      {
        node: "yuzu",
        name: "sda",
        model: "Example HDD 8TB",
        serial: "EX02",
        size: 2 ** 43,
        health: "failing",
        why: "2040 sectors were replaced",
        asleep: true,
      },
      {
        node: "yuzu",
        name: "zfs:tank",
        model: "zpool",
        health: "degraded",
        why: "it is degraded; see zpool status tank",
      },
    ],
    "POST /cluster/update": {
      hosts: [{ node: "yuzu", phase: "waiting", reason: "updates: 3 pending" }],
      update: { reboot_if_needed: false },
    },
    "POST /cluster/reboot": { hosts: [{ node: "yuzu", phase: "waiting" }], notes: ["momo needs no reboot"] },
    "POST /cluster/shutdown": { nodes: ["momo", "yuzu"], left_out: [{ node: "ume", reason: "it does not answer" }] },
    "/vms/*/snapshots": [snapshot("auto-1", 2 * DAY, "scheduled"), snapshot("before-upgrade", 130, "manual")],
    "/vms/*/cloud-init": {
      user_data: "#cloud-config\npackages:\n  - nginx\nruncmd:\n  - systemctl enable --now nginx\n",
    },
    "/vms/*/logs":
      "[  \x1b[32mOK\x1b[0m  ] Started nginx.service.\r\n\r\nDebian GNU/Linux 13 shop-web-1 ttyS0\r\n\r\nshop-web-1 login: ",
    "POST /vms": {
      cpus: 2,
      memory: 4 * GIB,
      disk: 64 * GIB,
      hardware: { os: "windows", firmware: "uefi", secure_boot: true, tpm: true, multiqueue: true },
      placement: {
        node: "kaki",
        reason: "most free memory of 3",
        rejected: [{ node: SILENT, reason: "it is silent" }],
      },
    },
    "DELETE /vms/*": {},
    "PUT /vms/*/cloud-init": { warnings: [] },
  };
  return withSafety(answers, ago);
}
