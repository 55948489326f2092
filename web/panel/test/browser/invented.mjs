// Tests the panel with answers that real nodes do not give on demand: markup in every text, missing fields, unknown
// states, a thousand VMs, and a connection that falls silent.
import assert from "node:assert/strict";
import { appSteps } from "./invented/app-steps.mjs";
import { backupSteps } from "./invented/backup-steps.mjs";
import { inventCluster, inventVm } from "./invented/data.mjs";
import { firewallSteps } from "./invented/firewall-steps.mjs";
import { formSteps } from "./invented/form-steps.mjs";
import { forwardSteps } from "./invented/forward-steps.mjs";
import { pageSteps } from "./invented/page-steps.mjs";
import { PAGES } from "./invented/pages.mjs";
import { personSteps } from "./invented/person-steps.mjs";
import { replicaSteps } from "./invented/replica-steps.mjs";
import { safetySteps } from "./invented/safety-steps.mjs";
import { serve } from "./invented/server.mjs";
import {
  assertFitsPhone,
  assertNoMarkup,
  button,
  closeDialog,
  dialog,
  field,
  inspect,
  launch,
  link,
  MARKUP,
  newPage,
  row,
  runSteps,
  sees,
  submit,
  visit,
} from "./support.mjs";

/** The server restricts the characters of these fields, and the pages are found by them. */
const IDENTIFIERS = new Set([
  "id",
  "name",
  "node",
  "object",
  "kind",
  "role",
  "state",
  "desired",
  "phase",
  "at",
  "since",
  "by_rule",
  "off",
]);

/** Appends markup and a long word to every other text. */
function withMarkup(value, key) {
  if (typeof value === "string") return IDENTIFIERS.has(key) ? value : `${value} ${MARKUP}${"x".repeat(200)}`;
  if (Array.isArray(value)) return value.map((item) => withMarkup(item, key));
  if (!value || typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withMarkup(item, name)]));
}

const names = (page) => page.getByRole("main").getByRole("rowheader").allInnerTexts();
const announce = (cluster) => cluster.emit("observed", { kind: "skipped" });

async function open(page, cluster, answers, path) {
  cluster.answers = answers;
  await page.goto(cluster.origin + path);
}

const steps = {
  async "no text of the server becomes markup or widens a page"(page, cluster) {
    await open(page, cluster, withMarkup(inventCluster()), "/");
    for (const [, path, text] of PAGES) {
      await visit(page, path, text);
      await assertNoMarkup(page);
      await assertFitsPhone(page);
    }
  },

  async "objects without fields and unknown states are shown"(page, cluster) {
    const answers = inventCluster();
    answers["/vms"] = [
      { id: "1", name: "bare" },
      { ...inventVm("a".repeat(63), 1), status: { state: "migrating" } },
    ];
    answers["/nodes"] = [{ name: "yuzu", alive: true }];
    answers["/vms/*/usage"] = undefined;
    await open(page, cluster, answers, "/vms");
    await sees(page.getByRole("table"), "Migrating");
    await assertFitsPhone(page);
    await visit(page, "/vms/bare", "cannot do that");
    await visit(page, "/vms/bare/hardware", "Network cards");
    await link(page.getByRole("navigation", { name: "Other VMs" }), `${"a".repeat(63)} , Migrating`).click();
    assert.ok(page.url().endsWith("a/hardware"), "the tab stays when another VM is chosen");
    await assertFitsPhone(page);
    await visit(page, "/nodes/yuzu", "reports no pools");
    await visit(page, "/create", "It would run on");
    await visit(page, "/", "Migrating");
    await visit(page, "/no-such-page", "not a page of the panel");
  },

  async "rows keep their places, and hidden rows are not selected"(page, cluster) {
    await open(page, cluster, inventCluster(), "/vms");
    await row(page, "wiki").waitFor();
    const before = await names(page);
    assert.equal(before[0], "shop-db-1");
    cluster.answers["/vms"].find(({ name }) => name === "wiki").status.state = "crashed";
    announce(cluster);
    await sees(row(page, "wiki"), "Crashed");
    assert.deepEqual(await names(page), before);

    await field(page, "Select all listed VMs").check();
    await field(page, "Search VMs").fill("dns-*");
    await sees(page, "2 selected.");
    for (const [label, path] of [
      ["Start", "start"],
      ["Stop", "stop"],
      ["Reboot", "reboot"],
      ["Snapshot", "snapshots"],
    ]) {
      const requests = cluster.answers["/vms"]
        .filter(({ name }) => name.startsWith("dns-"))
        .map(({ id }) => page.waitForRequest(`**/vms/${id}/${path}`));
      const asks = ["stop", "reboot"].includes(path);
      if (asks) await button(page, `${label}…`).click();
      await Promise.all([button(page, asks ? `${label} 2 VMs` : label).click(), ...requests]);
    }
    await button(page, "Delete…").click();
    await sees(dialog(page), "dns-2");
    await submit(page, "Delete 2 VMs", { confirm: "2" });
    await sees(page, "10 actions failed");
    await sees(row(page, "Delete dns-1"), "cannot do that");
    await button(page, "Log of Downloading ubuntu-26.04").click();
    await sees(dialog(page), "No events");
    await closeDialog(page);
    await visit(page, "/tasks", "Your actions");
    await inspect(page);
  },

  async "pools, cards, unused disks and node removal send the right requests"(page, cluster) {
    const answers = inventCluster();
    Object.assign(
      answers["/vms"].find(({ name }) => name === "shop-web-1"),
      { bridges: ["br-old", "br-dmz"], macs: "auto,02:00:00:00:00:02" },
    );
    await open(page, cluster, answers, "/vms/shop-web-1/hardware");
    const sent = async (opener, label, values) => {
      await button(page, opener).click();
      const waiting = page.waitForRequest((request) => request.method() !== "GET");
      await submit(page, label, values);
      const request = await waiting;
      await dialog(page).getByRole("alert").waitFor();
      await closeDialog(page);
      return request.postDataJSON() ?? `${request.method()} ${request.url().replace(cluster.origin, "")}`;
    };
    assert.deepEqual(await sent("Move the disk uploads", "Move"), { disk_pools: { uploads: "fast" } });
    assert.deepEqual(await sent("Add a card", "Add the card", { "VLANs: VLAN on the bridge": "20" }), {
      bridges: ["br-old", "br-dmz", "br-lan"],
      macs: "auto,02:00:00:00:00:02,auto",
      vlans: "none,none,20",
    });
    assert.deepEqual(await sent("Remove the card on br-old", "Remove the card"), {
      bridges: ["br-dmz"],
      macs: "02:00:00:00:00:02",
    });
    const [{ node, file, vm_id }] = answers["/disks"].disks;
    await visit(page, "/vms");
    await page.locator("summary", { hasText: "Unused disks" }).click();
    await row(page, file).waitFor();
    await inspect(page);
    const path = `/api/v1/disks/${node}/${file}`;
    assert.equal(await sent(`Attach ${file}`, "Attach", { Name: "old" }), `POST ${path}/attach?vm=${vm_id}&disk=old`);
    assert.equal(await sent(`Delete ${file}`, "Delete the disk", { confirm: "delete" }), `DELETE ${path}`);
    await visit(page, "/nodes/ume");
    assert.equal(await sent("Remove ume…", "Remove ume", { confirm: "ume" }), "DELETE /api/v1/nodes/ume?force=true");
  },

  async "a page never switches to another VM with its name"(page, cluster) {
    await open(page, cluster, inventCluster(), "/vms/wiki/snapshots");
    await row(page, "auto-1").waitFor();
    cluster.answers["/vms"].find(({ name }) => name === "wiki").id = "successor";
    announce(cluster);
    await sees(page, "This VM no longer exists");
    await link(page.getByRole("main"), "wiki").click();
    await Promise.all([
      page.waitForRequest("**/vms/successor/snapshots/auto-1/keep"),
      button(page, "Keep auto-1").click(),
    ]);
    await closeDialog(page);
  },

  async "a dead node is one finding, with its VMs and what can be done"(page, cluster) {
    await open(page, cluster, inventCluster(300), "/");
    await sees(page, "there is no KVM");
    const about = page
      .getByRole("main")
      .locator(".finding")
      .filter({ hasText: /\bume\b/ });
    await sees(about, "ume does not answer");
    assert.equal(await about.count(), 1);
    await sees(about, "15 more");
    await button(about, "Fail over…").waitFor();
  },

  ...pageSteps,
  ...formSteps,
  ...personSteps,
  ...backupSteps,
  ...replicaSteps,
  ...safetySteps,
  ...forwardSteps,
  ...firewallSteps,
  ...appSteps,

  async "the chosen theme outlives the page"(page) {
    await page.getByRole("button", { name: "Account and settings" }).click();
    await button(page, "Theme…").click();
    await submit(page, "Use this theme", { Colours: { option: "dark" } });
    await page.reload();
    await page.waitForFunction(() => getComputedStyle(document.documentElement).colorScheme === "dark");
  },

  async "of a thousand VMs, only those near the viewport exist"(page, cluster) {
    const vms = Array.from({ length: 1000 }, (_, index) => inventVm(`vm-${index}`, index));
    await open(page, cluster, { ...inventCluster(), "/vms": vms }, "/vms");
    await row(page, "vm-0").waitFor();
    // The page grows a little when rows with a reason are measured.
    await page.waitForFunction(() => {
      scrollTo(0, document.documentElement.scrollHeight);
      return document.querySelector("a[href='/vms/vm-999']");
    });
    assert.ok((await names(page)).length < 100);
    await field(page, "Select all listed VMs").check();
    await sees(page, "1000 selected.");
  },

  async "a silent connection is noticed, and resumes"(page, cluster) {
    await page.clock.install();
    await open(page, cluster, inventCluster(), "/vms");
    await sees(page, "yuzu, live");
    cluster.isSilent = true;
    // The page's own clock, not the machine's.
    await page.clock.runFor(15_000);
    await sees(page, "yuzu does not answer.");
    await row(page, "wiki").waitFor();
    cluster.answers["/vms"].push(inventVm("newcomer", 100));
    cluster.resume();
    await row(page, "newcomer").waitFor();
    await sees(page, "yuzu, live");
  },
};

const cluster = await serve(inventCluster());
const browser = await launch();
try {
  await runSteps(await newPage(browser), steps, cluster);
} finally {
  await browser.close();
  cluster.close();
}
