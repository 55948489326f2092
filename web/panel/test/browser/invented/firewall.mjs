// The firewall of the invented cluster, and its VMs that expire.

const RULES = [
  ["allow role=db 22/tcp from 192.0.2.0/24", { to: { role: "db" }, ports: "22/tcp", from_network: "192.0.2.0/24" }, 2],
  ["allow role=db 5432/tcp from app=shop", { to: { role: "db" }, ports: "5432/tcp", from: { app: "shop" } }, 2, 4],
  ["isolate team", { isolate: "team" }, 4],
].map(([text, rule, vms, sources], index) => ({ id: `r${index}`, text, rule, vms, sources }));

export function inventFirewall(vms, ago) {
  const named = (name) => vms.find((vm) => vm.name === name);
  const others = (name) => vms.map((vm) => vm.name).filter((other) => other !== name);
  const runner = Object.assign(named("ci-runner-1"), { outside: "internet", expires_at: ago(-110) });
  Object.assign(named("ci-runner-2"), { expires_at: ago(30), expiry_waits: true });
  const networks = [{ network: "0.0.0.0/0", ports: ["all"] }];
  const open = { closed: false, outside: "all", rules: [], vms: [], shut_out: 0, networks, in_lan: false };
  return {
    "/net/rules": RULES,
    "POST /net/rules": { rules: [RULES[2]], notes: ["this concerns 4 VMs: ci-runner-1, ci-runner-2 and 2 more"] },
    "/net/storage": [
      { storage: "192.0.2.5", addresses: ["192.0.2.5"], exceptions: [{ labels: { app: "wiki" }, vms: ["wiki"] }] },
    ],
    "/net/check": {
      allowed: false,
      reason: "no rule lets wiki reach 5432/tcp of shop-db-2",
      note: "add a rule that names a label of wiki",
    },
    [`/vms/${named("shop-db-2").id}/access`]: {
      ...open,
      closed: true,
      rules: RULES.slice(0, 2),
      vms: [{ ports: ["5432/tcp"], vms: ["shop-db-1", "shop-web-1", "shop-web-2"] }],
      shut_out: vms.length - 4,
      networks: [{ network: "192.0.2.0/24", ports: ["22/tcp"] }],
    },
    [`/vms/${runner.id}/access`]: {
      ...open,
      outside: "internet",
      rules: [RULES[2]],
      vms: [{ ports: ["all"], vms: others(runner.name) }],
    },
    "/vms/*/access": open,
  };
}
