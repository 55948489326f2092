// Replicas and failovers: their states, the plans, and the requests that follow.
import assert from "node:assert/strict";
import {
  button,
  choose,
  closeDialog,
  closed,
  dialog,
  field,
  inspect,
  menuItem,
  row,
  sees,
  submit,
  visit,
} from "../support.mjs";
import { inventCluster } from "./data.mjs";

const vmOf = (cluster, name) => cluster.answers["/vms"].find((vm) => vm.name === name);
const entry = (page, name) => page.locator(".vms tbody").filter({ has: row(page, name) });
const refusal = (status, code) => ({ status, json: { code, detail: `refused with ${code}` } });

/** Opens a page, and returns the list that collects its changes, with the names of VMs in place of their ids. */
async function open(page, cluster, path, prepare = () => {}) {
  cluster.answers = inventCluster();
  prepare();
  await page.goto(cluster.origin + path);
  const sent = [];
  const named = (id) => cluster.answers["/vms"].find((vm) => vm.id === id).name;
  page.on("request", (request) => {
    if (request.method() === "GET" || request.url().includes("dry_run")) return;
    sent.push(
      `${request.method()} ${request
        .url()
        .split("/api/v1/vms/")[1]
        ?.replace(/^id-\d+/, named)}`,
    );
  });
  return sent;
}

/** Gives these answers to the next requests for a path below a VM. */
const answerWith = (page, path, ...answers) =>
  page.route(`**/vms/*/${path}`, (route) => route.fulfill(answers.shift()), { times: answers.length });

/** Puts a VM on Ceph in place of its replica. @param plan what differs from the plan for a silent node */
function putOnCeph(cluster, name, plan = {}) {
  const vm = Object.assign(vmOf(cluster, name), { pool: "ceph" });
  delete vm.status.replica;
  cluster.answers["/nodes"].find((node) => node.name === vm.node).pools = [
    { name: "ceph", kind: "rbd", health: "unknown" },
  ];
  cluster.answers[`POST /vms/${vm.id}/failover`] = { from: vm.node, to: "kaki", undone: [], on_ceph: true, ...plan };
  return vm;
}

export const replicaSteps = {
  async "replicas show their state, and follow events"(page, cluster) {
    await open(page, cluster, "/vms");
    await sees(entry(page, "shop-web-1"), /Replica on momo, every 1 h: 1\d min old$/);
    await sees(entry(page, "dns-1"), /every 90 s: stale, 4\d min old. The last round failed: pool default on kaki/);
    await sees(entry(page, "dns-1"), /Not ready to fail over for 4\d min: a failover could lose more than 260 s/);
    await sees(entry(page, "nextcloud"), /ume is silent.* Replica on kaki, every 1 min: stale/);
    await sees(entry(page, "git"), "no complete copy");
    const { id, name, status } = vmOf(cluster, "git");
    const report = (staleIn) => {
      Object.assign(status.replica, { at: new Date(), stale_at: new Date(Date.now() + staleIn) });
      cluster.emit("observed", { kind: "vm", id, name, status });
    };
    report(600_000);
    await sees(entry(page, "git"), /1 min: \d+ s old/);
    await visit(page, "/vms/git", /on kaki, every 1 min: \d+ s old/);
    report(2000);
    await sees(page.getByRole("main"), "stale, ");
    await visit(page, "/vms/dns-1", "The last round failed: pool default on kaki is full.");
    await inspect(page);
    await visit(page, "/tasks", "Updating the replica of git");
  },

  async "replicas are created, changed and deleted"(page, cluster) {
    const sent = await open(page, cluster, "/vms/wiki");
    await choose(page, "More actions", "Replicate…");
    await submit(page, "Replicate", { To: { option: "momo" }, Interval: { option: "5 min" } });
    await sees(dialog(page), "cannot do that");
    assert.deepEqual(await field(page, "To").locator("option").allInnerTexts(), ["Any node", "kaki", "momo", "ume"]);
    await inspect(page);

    await visit(page, "/vms/dns-1");
    await choose(page, "More actions", "Change replica interval…");
    assert.equal(await field(page, "Interval").inputValue(), "90");
    await submit(page, "Save", { Interval: { option: "10 s" } });
    await sees(dialog(page), "cannot do that");

    await visit(page, "/vms/nextcloud");
    await choose(page, "More actions", "Delete replica…");
    await sees(dialog(page), "may be the last copy");
    const vm = vmOf(cluster, "nextcloud");
    delete vm.status.replica;
    await answerWith(page, "replica", { json: { ...vm, generation: 2 } });
    await submit(page, "Delete the replica", { confirm: "nextcloud" });
    await closed(page);
    await button(page, "Fail over…").waitFor({ state: "detached" });

    await visit(page, "/vms");
    for (const name of ["dns-1", "dns-2"]) await field(page, `Select ${name}`).check();
    await choose(page, "Replicas…", "Replicate…", "Replicate");
    await sees(page, "2 actions failed");
    await choose(page, "Replicas…", "Delete replica…", "Delete the replica");
    await sees(dialog(page), "cannot do that");
    await closeDialog(page);
    assert.deepEqual(sent, [
      "PUT wiki/replica?to=momo&every=300",
      "PUT dns-1/replica?every=10",
      "DELETE nextcloud/replica",
      "PUT dns-1/replica",
      "PUT dns-2/replica",
      "DELETE dns-1/replica",
    ]);
  },

  async "a failover is a move if the VM's node answers"(page, cluster) {
    const sent = await open(page, cluster, "/vms");
    delete cluster.answers[`POST /vms/${vmOf(cluster, "git").id}/failover`];
    for (const name of ["git", "shop-web-1", "wiki"]) await field(page, `Select ${name}`).check();
    await choose(page, "Replicas…", "Fail over…");
    await sees(dialog(page), "Moves to momo with a restart. Nothing is lost");
    await sees(dialog(page), "Neither replicated nor in a shared pool: wiki.");
    await sees(dialog(page).getByRole("listitem").filter({ hasText: "git" }), "cannot do that");
    assert.doesNotMatch(await dialog(page).innerText(), /may still run|To confirm/);
    await submit(page, "Fail over shop-web-1");
    await sees(row(page, "Migrate shop-web-1"), "cannot do that");
    assert.deepEqual(sent, ["POST shop-web-1/migrate?to=momo&restart=true"]);
  },

  async "a silent node fails over once a quorum is back"(page, cluster) {
    const sent = await open(page, cluster, "/nodes/ume");
    cluster.answers["/cluster"].quorum = false;
    cluster.emit("observed", { kind: "skipped" });
    await sees(page, "No quorum");
    await choose(page, "Fail over…");
    await sees(dialog(page), "The old guest may still run");
    await sees(dialog(page), "the writes of the 4 min until ume fell silent");
    await sees(dialog(page), "Undone: the new disk cache is missing.");
    await button(dialog(page), "Fail over 2 VMs").click({ force: true });
    assert.deepEqual(sent, [], "it needs the confirmation");

    await answerWith(page, "failover", { json: { to: "yuzu" } }, refusal(503, "no_quorum"), refusal(409, "in_use"));
    await submit(page, "Fail over 2 VMs", { confirm: "2" });
    await sees(dialog(page), "If ume stays off, run this on kaki");
    await sees(dialog(page).locator("code"), "systemctl stop waifud && waifud recover && systemctl start waifud");
    await inspect(page);
    await submit(page, "Fail over 2 VMs");
    await closed(page);
    await sees(row(page, "Fail over build-x86-2"), "It is on yuzu.");
    await sees(row(page, "Fail over nextcloud"), "Refused with in_use");
    assert.deepEqual(sent, ["POST build-x86-2/failover", "POST nextcloud/failover", "POST nextcloud/failover"]);
  },

  async "a VM on Ceph has a failover setting, and no replica"(page, cluster) {
    const sent = await open(page, cluster, "/vms/nextcloud", () => {
      const { id, name } = Object.assign(putOnCeph(cluster, "nextcloud"), { failover: "automatic" });
      const text = "failed over from momo to ume, automatically";
      const event = { id: "1.0", at: new Date(), actor: { kind: "node", node: "ume" }, kind: "changed", text };
      cluster.answers["/history/*/*"] = { objects: [{ events: [{ ...event, subject: { kind: "vm", id, name } }] }] };
    });
    await sees(page.locator(".facts"), /^Automatic$/);
    await sees(page, "from momo to ume, automatically");
    await choose(page, "More actions");
    await menuItem(page, "Fail over…").waitFor();
    assert.doesNotMatch(await page.getByRole("menu").innerText(), /replica/i);
    await menuItem(page, "Edit settings…").click();
    const patch = page.waitForRequest((request) => request.method() === "PATCH");
    await submit(page, "Save", { Failover: { option: "manual" } });
    assert.deepEqual((await patch).postDataJSON(), { failover: "manual" });
    await sees(dialog(page), "cannot do that");
    await closeDialog(page);

    await choose(page, "Fail over…");
    await sees(dialog(page), "No completed write is lost");
    assert.doesNotMatch(await dialog(page).innerText(), /replica|To confirm|Cut off/);
    await submit(page, "Fail over nextcloud");
    await sees(dialog(page), "cannot do that");
    assert.deepEqual(sent, ["PATCH nextcloud", "POST nextcloud/failover?to=kaki"]);
  },

  async "only confirmed guests on Ceph are cut off"(page, cluster) {
    const sent = await open(page, cluster, "/nodes/ume", () => {
      putOnCeph(cluster, "build-x86-2");
      putOnCeph(cluster, "nextcloud", { still_runs: true });
    });
    for (const isConfirmed of [false, true]) {
      await choose(page, "Fail over…");
      await sees(dialog(page), "Its guest still reaches its pool");
      await inspect(page);
      await answerWith(page, "failover", { json: { to: "momo" } }, refusal(409, "in_use"));
      await submit(page, "Fail over 2 VMs", { "Cut off guests that still reach their pool": isConfirmed });
      await closed(page);
    }
    await sees(row(page, "Fail over build-x86-2"), "It is on momo.");
    const [safe, running] = ["POST build-x86-2/failover", "POST nextcloud/failover"];
    assert.deepEqual(sent, [safe, running, safe, `${running}?force=true`]);
  },
};
