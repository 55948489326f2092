// The panel of one person: with the role user, and with a scope that may use its backups.
import assert from "node:assert/strict";
import { button, closeDialog, inspect, link, row, sees, visit } from "../support.mjs";
import { inventCluster } from "./data.mjs";

const scope = { owner: "family" };
const lineOf = (request) => `${request.method()} ${new URL(request.url()).pathname.replace("/api/v1", "")}`;
const buttonsOf = (scope) => scope.getByRole("button").allInnerTexts();

export const personSteps = {
  async "a user gets one page, which asks for nothing else"(page, cluster) {
    const vms = inventCluster()["/vms"].filter(({ name }) => ["wiki", "backup"].includes(name));
    const { id } = vms.find(({ name }) => name === "wiki");
    await page.goto("about:blank");
    cluster.answers = { "/session": { name: "family", role: "user", scope, cookie: true }, "/vms": vms };
    const sent = new Set();
    const note = (request) => request.url().includes("/api/") && sent.add(lineOf(request));
    page.on("request", note);
    await page.goto(`${cluster.origin}/nodes`);
    await row(page, "wiki").waitFor();
    assert.equal(await page.getByRole("navigation").count(), 0);
    await inspect(page);
    await link(row(page, "wiki"), "Open").click();
    await sees(page.frameLocator("iframe"), "Waiting to connect");
    await link(page, "Console").click();
    await page.getByTitle("Serial console").waitFor();
    await button(page, "Stop wiki").click();
    await Promise.all([
      page.waitForRequest(`**/vms/${id}/stop`),
      button(page.getByRole("dialog"), "Stop wiki").click(),
    ]);
    await closeDialog(page);
    await inspect(page);
    page.off("request", note);
    const allowed = ["GET /session", "GET /events", "GET /vms", `GET /vms/${id}`, `POST /vms/${id}/stop`];
    assert.deepEqual([...sent.difference(new Set(allowed))], []);

    // A revoked token shows first as a stream of events that fails.
    await page.route("**/api/v1/events*", async (route) => {
      await row(page, "wiki").waitFor();
      await page.route("**/api/v1/**", (other) => other.fulfill({ status: 401, json: {} }));
      await route.fulfill({ status: 401, json: {} });
    });
    await page.goto(`${cluster.origin}/vms`);
    await button(page, "Sign in").waitFor({ timeout: 20_000 });
    await page.unrouteAll({ behavior: "ignoreErrors" });
  },

  async "a scope with the right is offered only what it may do with backups"(page, cluster) {
    const answers = inventCluster();
    const wiki = answers["/vms"].find(({ name }) => name === "wiki");
    const made = { ...answers["/backups"].find(({ vm }) => vm), vm: "wiki", former: false, damage: undefined };
    const backups = [{ outside_scope: true }, { scheduled: true }, { scheduled: false, by_scope: true }];
    cluster.answers = {
      ...answers,
      "/session": { name: "family", role: "operator", scope, backups: true, backup_targets: ["nas"] },
      "/backups": backups.map((fields, n) => ({ ...made, ...fields, id: String(n).repeat(64) })),
      "/backup-targets": undefined,
    };
    await page.goto(`${cluster.origin}/vms/wiki/backups`);
    await sees(row(page, "00000000"), "before the VM was yours");
    assert.deepEqual(await buttonsOf(row(page, "00000000")), []);
    assert.deepEqual(await buttonsOf(row(page, "11111111")), ["Restore…", "Files…"]);
    assert.deepEqual(await buttonsOf(row(page, "22222222")), ["Restore…", "Files…", "Delete…"]);
    assert.equal(await page.getByRole("table").locator("[aria-disabled=true]").count(), 0);
    await Promise.all([
      page.waitForRequest(`**/vms/${wiki.id}/backups?target=nas`),
      button(page, "Back up now: wiki").click(),
    ]);
    const deleted = { ...answers["/disks"].disks[0], standing: "deleted", vm: "games" };
    cluster.answers["/disks"] = { disks: [deleted] };
    await visit(page, "/vms");
    await page.locator("summary", { hasText: "Recently deleted" }).click();
    await Promise.all([page.waitForRequest("**/undelete"), button(page, "Undelete games").click()]);
    await closeDialog(page);
  },
};
