// The safety of VMs: the table on the first page, the rules, the filter, and where a VM's values come from.
import assert from "node:assert/strict";
import {
  button,
  choose,
  closeDialog,
  closed,
  dialog,
  field,
  inspect,
  link,
  row,
  sees,
  submit,
  visit,
} from "../support.mjs";
import { inventCluster } from "./data.mjs";

const section = (page) => page.locator(".safety");
const listed = (scope) => scope.getByRole("rowheader").allInnerTexts();
const fact = (page, name) => page.locator(".facts > div").filter({ has: page.getByText(name, { exact: true }) });

async function open(page, cluster, path, answers = inventCluster()) {
  cluster.answers = answers;
  await page.goto(cluster.origin + path);
}

/** Submits the dialog, and returns the first change that follows, which the invented cluster refuses. */
async function sent(page, label, values) {
  const waiting = page.waitForRequest((request) => request.method() !== "GET" && !request.url().includes("dry_run"));
  await submit(page, label, values);
  const request = await waiting;
  await sees(dialog(page), "cannot do that");
  await closeDialog(page);
  return request.postDataJSON() ?? `${request.method()} ${request.url().split("/").at(-1)}`;
}

export const safetySteps = {
  async "the first page shows the least safe VMs first, and follows changes"(page, cluster) {
    await open(page, cluster, "/");
    await sees(row(page, "nextcloud"), "on kaki, by failover");
    assert.deepEqual((await listed(section(page))).slice(0, 5), [
      "mail",
      "build-x86-2",
      "nextcloud",
      "git",
      "ci-runner-1",
    ]);
    await sees(row(page, "nextcloud"), "waifuctl failover nextcloud");
    await sees(row(page, "ci-runner-1"), "everything");
    await inspect(page);
    await button(page, "Show 17 more").click();
    await sees(row(page, "shop-web-1"), "on momo, by itself");

    cluster.answers["/safety"].find(({ vm }) => vm === "git").state = "short";
    cluster.emit("observed", { kind: "skipped" });
    await link(page, "Short: 4").click();
    await sees(page, "4 of 27 VMs");
    assert.deepEqual((await listed(page)).sort(), ["build-x86-2", "git", "mail", "nextcloud"]);
    await link(row(page, "git"), "git").click();
    await link(page.getByRole("navigation", { name: "Other VMs" }), "mail , Running").waitFor();
    await visit(page, "/vms?q=safety=fine", "give safe, healing, short or none");
  },

  async "the safety of a thousand VMs is a short table, and many changes are few reads"(page, cluster) {
    await open(page, cluster, "/", inventCluster(1000));
    await button(page, "Show 50 of the other 990").waitFor();
    await field(page, "Filter the VMs").fill("worker-99* safety=safe");
    await row(page, "worker-999").waitFor();
    const began = Date.now();
    let reads = 0;
    const count = (request) => request.url().endsWith("/safety") && reads++;
    page.on("request", count);
    for (let change = 0; change < 8; change++) {
      const read = page.waitForResponse("**/backup-status");
      cluster.emit("observed", { kind: "skipped" });
      await read;
    }
    page.off("request", count);
    // One in 5 seconds for the changes, and one in 15 without any. A slow machine only raises the limit.
    const elapsed = Date.now() - began;
    assert.ok(reads <= 3 + elapsed / 5000 + elapsed / 15_000, `${reads} reads in ${elapsed} ms`);
  },

  async "a node that cannot tell the safety leaves it out"(page, cluster) {
    for (const status of [403, 404, 500]) {
      await page.route("**/api/v1/safety", (route) => route.fulfill({ status, json: { detail: "no answer here" } }));
      await open(page, cluster, "/vms?q=safety=short");
      await sees(page, "the safety of the VMs is not known: no answer here");
      await visit(page, "/", "shop-db-1 failed");
      if (status === 500) await sees(section(page), "No answer here");
      else await section(page).waitFor({ state: "hidden" });
      await page.unroute("**/api/v1/safety");
    }
  },

  async "a safety rule is set from the first page, after its dry run"(page, cluster) {
    await open(page, cluster, "/");
    await choose(page, "Safety rules…");
    await sees(dialog(page), "replica every 1h, automatic failover, max loss 3h");
    await inspect(page);
    await choose(page, "Add a rule…");
    await submit(page, "Show the changes", { All: { option: "Yes" }, Replica: "1m" });
    await sees(dialog(page), "The new replicas need 240 GiB.");
    assert.deepEqual((await sent(page, "Save")).put, [{ all: true, replica: "1m" }]);
    await choose(page, "Safety rules…", "Change the rule for env=prod…");
    await submit(page, "Show the changes", { Replica: "10s" });
    assert.deepEqual(await sent(page, "Save"), { replica: "10s" });

    cluster.answers["/objects"].at(-1).may_change = false;
    await choose(page, "Safety rules…");
    assert.equal(await button(page, "Add a rule…").getAttribute("aria-disabled"), "true");
    await closeDialog(page);
  },

  async "a VM shows what its rules gave it, and no form makes that its own"(page, cluster) {
    await open(page, cluster, "/vms/shop-web-1");
    for (const name of ["Replica", "Failover", "Lose at most"]) await sees(fact(page, name), "by a rule");
    await inspect(page);
    await choose(page, "Edit settings…");
    assert.equal(await field(page, "Failover").inputValue(), "default");
    assert.deepEqual(await sent(page, "Save", { Description: "new" }), { description: "new" });
    await choose(page, "Edit settings…");
    assert.deepEqual(await sent(page, "Save", { "Lose at most": "3h" }), { max_loss: "3h" });
    await choose(page, "More actions", "Export as a file…");
    await sees(dialog(page), "kind: vm");
    assert.doesNotMatch(await dialog(page).innerText(), /failover|max_loss|replica/);
    await closeDialog(page);
    // A request would be refused, and keep the dialog open.
    await choose(page, "More actions", "Change replica interval…", "Save");
    await closed(page);

    await visit(page, "/vms/build-x86-2", "No rule asks for it, so it is deleted in 5 h.");
    await visit(page, "/vms/paperless", "It waits for a new replica, every 5 min");
    await visit(page, "/vms/shop-web-2");
    for (const name of ["Replica", "Failover"]) await sees(fact(page, name), "switched off for this VM");
    await choose(page, "More actions", "Export as a file…");
    await sees(dialog(page), /failover: manual.*replica_every: null/s);
    await closeDialog(page);
    await choose(page, "Edit settings…");
    await dialog(page).getByText("Starting and failover").click();
    assert.deepEqual(await sent(page, "Save", { Failover: { option: "default" } }), { failover: "default" });
    await choose(page, "More actions", "Leave replica to the rules…");
    assert.equal(await sent(page, "Follow the rules"), "DELETE replica?default=true");
  },
};
