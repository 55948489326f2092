// Backups with what the real nodes of the tests do not have: S3, a dead node with several VMs, a scope.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { button, closeDialog, closed, dialog, field, inspect, link, row, sees, submit, visit } from "../support.mjs";
import { SHEET } from "./backups.mjs";
import { inventCluster } from "./data.mjs";

const ID = "c3".repeat(32);

async function open(page, cluster, path, changes = {}) {
  cluster.answers = { ...inventCluster(), ...changes };
  await page.goto(cluster.origin + path);
}

const isChange = (request) => request.method() !== "GET" && !request.url().includes("dry_run");
const lineOf = (request) => `${request.method()} ${request.url().split("/api/v1")[1]}`;

/** The change that `act` sends, which the invented server refuses. */
async function sentBy(page, act) {
  const [request] = await Promise.all([page.waitForRequest(isChange), act()]);
  return request;
}

async function refused(page) {
  await dialog(page).getByRole("alert").waitFor();
  await closeDialog(page);
}

async function downloadedBy(page, label) {
  const [file] = await Promise.all([page.waitForEvent("download"), button(dialog(page), label).click()]);
  return [file.suggestedFilename(), await readFile(await file.path(), "utf8")];
}

export const backupSteps = {
  async "a new target leads to its recovery sheet"(page, cluster) {
    await open(page, cluster, "/");
    await sees(page, "The last backup failed for mail");
    await sees(page, "Without any backup: ci-runner-1.");
    await link(page, "Show the backups").click();
    await sees(row(page, "mail"), "no space left");
    assert.equal(await row(page, "wiki").count(), 0);
    await sees(page, "The recovery sheet of offsite is not confirmed");
    await inspect(page);

    await button(page, "Add a target…").click();
    await button(page, "An S3 bucket…").click();
    await submit(page, "Add the target", { Name: "nas", URL: "https://s3.example.org/b", "Secret key": " a b " });
    await sees(dialog(page), "exists already");
    await inspect(page);
    await page.route("**/backup-targets/cloud", (route) => route.fulfill({ json: { name: "cloud" } }), { times: 1 });
    const put = await sentBy(page, () => submit(page, "Add the target", { Name: "cloud", "Access key": "key" }));
    assert.deepEqual(put.postDataJSON(), {
      access: { location: "s3:https://s3.example.org/b", password: "", user: "key", secret: " a b " },
      rate: "100M",
    });
    assert.deepEqual(await downloadedBy(page, "Download the sheet"), ["waifud-recovery-cloud.txt", SHEET]);
    await inspect(page);
    assert.equal(await dialog(page).locator("input:invalid").count(), 1, "the box must be ticked first");
    const confirm = await sentBy(page, () => submit(page, "Confirm", { "I keep a copy outside the cluster": true }));
    assert.equal(lineOf(confirm), "POST /backup-targets/cloud/confirm");
    await refused(page);
  },

  async "schedules send the right requests"(page) {
    const body = async (opener, label, values) => {
      await button(page, opener).click();
      const request = await sentBy(page, () => submit(page, label, values));
      await refused(page);
      return request.postDataJSON();
    };
    const values = { "Back up": { option: "labels" }, Labels: "team=ci", Target: { option: "offsite" } };
    assert.deepEqual(await body("Add a schedule…", "Save the schedule", values), {
      labels: { team: "ci" },
      target: "offsite",
      every: "1d",
      keep: "7d,4w",
    });
    assert.deepEqual(await body("End the schedule: All VMs to nas", "End the schedule"), {
      labels: {},
      cluster: false,
      target: "nas",
    });
  },

  async "a failed boot test shows its screen, and backups are copied"(page, cluster) {
    const statuses = inventCluster()["/backup-status"];
    const failed = { result: "failed", at: new Date().toISOString(), reason: "the guest switched itself off" };
    Object.assign(
      statuses.find(({ vm }) => vm === "shop-web-2"),
      { state: "unbootable", boot_test: { ...failed, backup: ID, screen_on: "kaki" } },
    );
    await open(page, cluster, "/", { "/backup-status": statuses });
    await sees(page, "The boot test failed for shop-web-2");
    await visit(page, "/backups", "Boot test failed: the guest switched itself off.");
    const body = await page.screenshot({ clip: { x: 0, y: 0, width: 720, height: 400 } });
    await page.route("**/screen", (route) => route.fulfill({ contentType: "image/png", body }), { times: 1 });
    await button(page, "Screen in the boot test of shop-web-2").click();
    const width = await dialog(page)
      .getByRole("img")
      .evaluate((image) => image.decode().then(() => image.naturalWidth));
    assert.ok(width >= 720);
    await inspect(page);
    await closeDialog(page);

    await button(page, "Edit the schedule: All VMs to nas").click();
    const values = { "Boot the newest at": "06:00", "Copy them to": { option: "offsite" } };
    const { boot_test, copy_to } = (await sentBy(page, () => submit(page, "Save the schedule", values))).postDataJSON();
    assert.deepEqual([boot_test, copy_to], ["06:00", "offsite"]);
    await refused(page);

    await visit(page, "/vms/shop-web-1/backups", "Damaged");
    await button(page, "Copy c3c3c3c3").click();
    assert.equal(lineOf(await sentBy(page, () => submit(page, "Copy"))), `POST /backups/${ID}/copy?to=offsite`);
    await sees(row(page, "Copy backup c3c3c3c3"), "cannot do that");
    await button(page, "Clear finished").click();
  },

  async "a backup is restored after its plan, verified, read and deleted"(page) {
    await visit(page, "/vms/shop-web-1/backups", "Damaged");
    await row(page, "VMs with env=prod").waitFor();
    await inspect(page);
    await button(page, "Restore c3c3c3c3").click();
    await submit(page, "Show the plan", { "Restore it": { option: "over" } });
    await sees(dialog(page), "shop-web-1-old");
    await sees(dialog(page), "has no pool bulk");
    await inspect(page);
    const restore = await sentBy(page, () => submit(page, "Replace shop-web-1"));
    assert.equal(lineOf(restore), `POST /backups/${ID}/restore?over=true&node=kaki`);
    await sees(row(page, "Restore shop-web-1"), "cannot do that");
    await button(page, "Clear finished").click();

    await page.route("**/verify?*", (route) => route.fulfill({ json: { damage: "a wrong sum" } }), { times: 1 });
    await button(page, "Verify c3c3c3c3").click();
    const verify = await sentBy(page, () =>
      submit(page, "Verify", { "Also boot it": true, "Text to wait for": "a&b" }),
    );
    assert.equal(lineOf(verify), `POST /backups/${ID}/verify?boot=true&expect=a%26b`);
    await sees(row(page, "Verify backup c3c3c3c3"), "Failed");
    await button(page, "Clear finished").click();

    await button(page, "Files in c3c3c3c3").click();
    await submit(page, "Open", { Directory: "/etc", "Partition or volume": "rl/root" });
    await button(dialog(page), "nginx & co/").click();
    await sees(dialog(page), "/etc/nginx & co in c3c3c3c3");
    assert.deepEqual(await downloadedBy(page, "hostname (11 B, 0644, 6 May 2024)"), ["hostname", "shop-web-1\n"]);
    const [archive] = await Promise.all([
      page.waitForEvent("download"),
      button(dialog(page), "Download this directory as .tar").click(),
    ]);
    assert.equal(archive.suggestedFilename(), "nginx & co.tar");
    assert.match(archive.url(), /\/file\?path=%2Fetc%2Fnginx.*co&volume=rl%2Froot&archive=true$/);
    await closeDialog(page);

    await button(page, "Delete c3c3c3c3").click();
    const deletion = await sentBy(page, () => submit(page, "Delete the backup", { confirm: "c3c3c3c3" }));
    assert.equal(lineOf(deletion), `DELETE /backups/${ID}`);
    await refused(page);
  },

  async "the restore of a removed node's VMs promises no kept disks"(page, cluster) {
    for (const isRemoved of [false, true]) {
      const nodes = inventCluster()["/nodes"].filter(({ name }) => !isRemoved || name !== "ume");
      await open(page, cluster, "/backups", { "/nodes": nodes });
      await button(page, "Restore the VMs of ume").click();
      assert.equal(/keep their disks/.test(await dialog(page).innerText()), !isRemoved);
    }
  },

  async "a dead node's VMs are restored in turn, unless they are back"(page, cluster) {
    await open(page, cluster, "/nodes/ume");
    const statuses = cluster.answers["/backup-status"];
    Object.assign(statuses.at(-1), { node: "ume", lost: "its node ume is silent" });
    const [first, second, third] = statuses.filter(({ lost }) => lost);
    const sent = [];
    let answer;
    const mayAnswer = new Promise((resolve) => {
      answer = resolve;
    });
    await page.route("**/restore?over=true", async (route) => {
      sent.push(lineOf(route.request()));
      await mayAnswer;
      if (sent.length === 1) return route.continue();
      return route.fulfill({ json: { vm: { id: "new", name: third.vm, node: "momo" }, replaced: "old", notes: [] } });
    });
    await button(page, "Restore the VMs of ume").click();
    await field(dialog(page), third.vm).waitFor();
    await inspect(page);
    await sentBy(page, () => submit(page, "Restore the chosen VMs"));
    await closed(page);
    await sees(row(page, `Restore ${second.vm}`), "Waiting");
    second.lost = undefined;
    answer();
    await sees(row(page, `Restore ${first.vm}`), "cannot do that");
    await sees(row(page, `Restore ${second.vm}`), "no longer lost");
    await sees(row(page, `Restore ${third.vm}`), "on momo. The replaced VM is now called old.");
    assert.deepEqual(
      sent,
      [first, third].map(({ newest }) => `POST /backups/${newest.id}/restore?over=true`),
    );
    await page.unrouteAll();
  },

  async "backups are explained without a target, and with a scope"(page, cluster) {
    const none = [{ state: "none" }, { vm: "wiki", state: "none" }];
    await open(page, cluster, "/", { "/backup-targets": [], "/backup-status": none });
    await link(page, "Set up backups").click();
    await sees(page, "None yet.");
    await button(page, "Back up now: wiki").press("Enter");
    await sees(dialog(page), "has no backup target");

    const session = { name: "ci", role: "operator", scope: { team: "ci" } };
    await open(page, cluster, "/backups", { "/session": session, "/backup-targets": undefined });
    await button(page, "Restore wiki").press("Enter");
    await sees(dialog(page), "can only list");
    assert.equal(await page.getByText("cannot do that").count(), 0);
  },
};
