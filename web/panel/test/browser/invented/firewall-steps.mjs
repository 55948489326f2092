// The firewall and expiries in the invented cluster.
import assert from "node:assert/strict";
import { button, choose, closeDialog, dialog, field, inspect, link, row, sees, submit, visit } from "../support.mjs";
import { inventCluster } from "./data.mjs";
import { sent } from "./forward-steps.mjs";

export const firewallSteps = {
  async "rules are added and deleted after their dry run"(page, cluster) {
    cluster.answers = inventCluster();
    await page.goto(`${cluster.origin}/network`);
    await sees(row(page, "isolate team"), "4 VMs");
    const rule = { to: { app: "db" }, ports: "5432" };
    for (const [kind, values, add] of [
      [
        "Allow connections…",
        { "To VMs with the labels": "app=db", Ports: "5432", From: "app=web,192.0.2.9" },
        [
          { ...rule, from: { app: "web" } },
          { ...rule, from_network: "192.0.2.9/32" },
        ],
      ],
      ["Isolate by a label…", { Key: "team" }, [{ isolate: "team" }]],
    ]) {
      await choose(page, "Add a rule…", kind);
      await submit(page, "Show the plan", values);
      await sees(dialog(page), "This concerns 4 VMs");
      assert.deepEqual(await sent(page, "Add the rule"), { add });
    }
    await button(page, "Delete isolate team").click();
    await sees(dialog(page), "This concerns 4 VMs");
    await inspect(page);
    assert.deepEqual(await sent(page, "Delete the rule"), { delete: ["r2"] });
  },

  async "the rules and a check follow changes"(page, cluster) {
    const form = page.getByRole("form", { name: "Check a connection" });
    for (const [name, text] of Object.entries({ From: "wiki", To: "shop-db-2", Port: "5432" }))
      await field(form, name).fill(text);
    const asked = page.waitForRequest("**/net/check?from=wiki&to=shop-db-2&port=5432");
    await Promise.all([button(form, "Check the connection").click(), asked]);
    await sees(page, "No: wiki cannot reach shop-db-2");
    await inspect(page);
    Object.assign(cluster.answers, { "/net/rules": [], "/net/check": { allowed: true, reason: "no rule closes it" } });
    cluster.emit("event", { subject: { kind: "cluster" } });
    await sees(page, "There are no rules.");
    await sees(page, "Yes: wiki can reach shop-db-2");
  },

  async "a VM shows who reaches it, and asks before it loses its rules"(page, cluster) {
    await visit(page, "/vms/wiki", "No rule concerns this VM");
    await visit(page, "/vms/shop-db-2", "23 VMs cannot reach it.");
    await link(page.getByRole("table", { name: "Who can reach this VM" }), "shop-web-1").waitFor();
    await inspect(page);
    const json = cluster.answers["/vms"].find(({ name }) => name === "shop-db-2");
    const headers = { "waifu-warning": "shop-db-2 is no longer closed by a rule, from 2020-06-15T12:00:00.714Z on" };
    await page.route(`**/vms/${json.id}`, (route) => route.fulfill({ json, headers }));
    const losses = [{ of: "rules", text: "this leaves shop-db-2 without its firewall rules" }];
    cluster.answers[`PATCH /vms/${json.id}`] = { vm: json, changes: [], losses };
    await button(page, "Edit settings…").click();
    await submit(page, "Save", { Labels: "" });
    await sees(dialog(page), "without its firewall rules");
    const confirmed = page.waitForRequest((request) => request.method() === "PATCH");
    await submit(page, "Make the change");
    assert.equal((await confirmed).postDataJSON().confirm_losses, true);
    await sees(page, /no longer closed by a rule, from 1\d Jun 2020 on/);
    await page.unroute(`**/vms/${json.id}`);
    await button(page, "Clear finished").click();
  },

  async "expiries and outside are shown and sent"(page) {
    await visit(page, "/vms?q=ci-runner", "Expires in 1 h");
    await sees(page, "Its expiry waits");
    await visit(page, "/vms/ci-runner-1", "and 18 more");
    await sees(page, "This VM reaches only the internet");
    await inspect(page);
    await button(page, "Change the expiry…").click();
    assert.deepEqual(await sent(page, "Save", { "Expires after": "1d" }), { expires: "1d" });
    const ended = page.waitForRequest((request) => request.method() === "PATCH");
    await button(page, "End the expiry").click();
    assert.deepEqual((await ended).postDataJSON(), { expires: "never" });
    await closeDialog(page);
    await button(page, "Edit settings…").click();
    assert.deepEqual(await sent(page, "Save", { "It may reach": { option: "none" } }), { outside: "none" });

    await visit(page, "/access", /a life of 2h; VMs reach only the internet/);
    await button(page, "Create a token…").click();
    const { outside, max_life } = await sent(page, "Create the token", {
      "What it is for": "CI",
      "Its new VMs may reach": { option: "none" },
      "Longest life of its VMs": "2h",
    });
    assert.deepEqual([outside, max_life], ["none", "2h"]);

    await visit(page, "/create", "It would run on");
    await field(page, "It may reach").selectOption("internet");
    await field(page, "Expires after").fill("2h");
    await sees(page, /--outside internet\s+\\\s+--expires 2h/);
  },
};
