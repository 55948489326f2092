// The page Settings, whose forms come from the schemas of the node. Nothing that it sets is left at the end.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import {
  button,
  closeDialog,
  closed,
  dialog,
  field,
  inspect,
  MARKUP,
  QUOTED_MARKUP,
  sees,
  submit,
  visit,
} from "../support.mjs";
import { api } from "./names.mjs";

/** Fills the form, expects a text among its changes, and saves them. */
async function save(page, values, change) {
  await submit(page, "Show the changes", values);
  await sees(dialog(page).getByRole("list", { name: "Changes" }), change);
  await submit(page, "Save");
  await closed(page);
}

async function remove(page, title, values) {
  await button(page, `Delete ${title}`).click();
  await submit(page, "Delete", values);
  await button(page, `Delete ${title}`).waitFor({ state: "detached" });
}

export const settingSteps = {
  async "an object is created once, and a refusal keeps the form"(page) {
    const values = { Labels: `team=${QUOTED_MARKUP}`, Every: "1d", Keep: "7d" };
    await visit(page, "/settings");
    await button(page, "Add: Snapshot schedules").click();
    await submit(page, "Show the changes", { ...values, Every: "often" });
    await sees(dialog(page).getByRole("alert"), "“Every”");
    await save(page, { Every: "1d" }, "7d");
    await sees(page.getByRole("table", { name: "Snapshot schedules" }), MARKUP.slice(3, 30));
    await inspect(page);
    await button(page, "Add: Snapshot schedules").click();
    await submit(page, "Show the changes", values);
    await sees(dialog(page), "exists already");
    await closeDialog(page);
    const { name } = (await api(page, "GET", "/objects/snapshot_schedule")).find(({ spec }) => spec.labels?.team);
    await remove(page, `Snapshot schedules: ${name}`);
  },

  async "a change made meanwhile is shown, and stays"(page) {
    await visit(page, "/nodes/n1");
    await button(page, "Settings…").click();
    await submit(page, "Show the changes", { "Overcommit disk": "3" });
    await button(dialog(page), "Save").waitFor();
    await inspect(page);
    await api(page, "PUT", "/objects/node/n1", { count_memory: "running" });
    await submit(page, "Save");
    await sees(dialog(page).getByRole("alert"), "changed elsewhere");
    await save(page, {}, "after this form was opened");
    const { spec } = await api(page, "GET", "/objects/node/n1");
    assert.deepEqual([spec.overcommit_disk, spec.count_memory], [3, "running"]);
    await button(page, "Settings…").click();
    await save(page, { "Overcommit disk": "", "Count memory": { option: "Default" } }, "3 →");
  },

  async "a secret stays until it is removed, and is never shown"(page, { ownAddress }) {
    const receiver = createServer((_, response) => response.end())
      .listen(0, ownAddress)
      .unref();
    await once(receiver, "listening");
    await visit(page, "/alerts");
    await button(page, "Set up: Alerts").click();
    await save(page, { Name: "cellar", Webhook: `http://${ownAddress}:${receiver.address().port}/hush` }, "cellar");
    await button(page, "Edit Alerts").click();
    assert.equal(await field(dialog(page), "Webhook").inputValue(), "");
    await save(page, { Name: "attic" }, "cellar → attic");
    await sees(page, "Name: attic");
    await button(page, "Document of Alerts").click();
    await sees(dialog(page), "webhook: {env: WAIFU_ALERTS_WEBHOOK}");
    assert.doesNotMatch(await page.content(), /hush/);
    await closeDialog(page);
    await button(page, "Edit Alerts").click();
    await save(page, { "Remove the stored “Webhook”": true }, "Webhook");
    assert.deepEqual((await api(page, "GET", "/objects/alerts/default")).secrets, []);
    await remove(page, "Alerts", { confirm: "delete" });
    receiver.close();
  },
};
