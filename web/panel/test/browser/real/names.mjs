// Names that pass from one VM to another. The VMs never run, and none of them is left at the end.
import assert from "node:assert/strict";
import { button, closed, dialog, field, row, sees, submit, visit } from "../support.mjs";
import { isInState, vmMenu } from "./guest.mjs";

/** Sends a request as another user would, without the panel. */
export async function api(page, method, path, body) {
  const { isOk, text } = await page.evaluate(
    async ([url, init]) => {
      const response = await fetch(url, init);
      return { isOk: response.ok, text: await response.text() };
    },
    [`/api/v1${path}`, { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) }],
  );
  assert.ok(isOk, `${method} ${path}: ${text}`);
  return JSON.parse(text);
}

/** Returns the id of the new VM. */
async function create(page, name) {
  await visit(page, "/create?template=tiny");
  await field(page, "Name").fill(name);
  await field(page, "Start it at once").uncheck();
  await sees(page, "It would run on");
  await button(page, "Create VM").click();
  await isInState(page, "Stopped");
  return (await api(page, "GET", `/vms/${name}`)).id;
}

export const nameSteps = {
  async "an open Delete dialog keeps its VM when names are swapped"(page) {
    const replacement = await create(page, "shop-new");
    await create(page, "shop");
    await vmMenu(page, "Delete…");
    await sees(dialog(page), "Delete shop?");
    await api(page, "POST", "/vms/shop/rename", { name: "shop-old" });
    await api(page, "POST", "/vms/shop-new/rename", { name: "shop" });
    await page.waitForURL("**/vms/shop-old");
    await submit(page, "Delete shop", { confirm: "shop", "Erase the disks at once; this cannot be undone": true });
    await row(page, "shop").waitFor();
    await row(page, "shop-old").waitFor({ state: "detached" });
    assert.equal((await api(page, "GET", "/vms/shop")).id, replacement);
    await api(page, "DELETE", "/vms/shop?now=true");
    await row(page, "shop").waitFor({ state: "detached" });
  },

  async "the older of two deleted VMs with one name is undeleted"(page) {
    const listed = (name) =>
      page.getByRole("table", { name: "VMs", exact: true }).getByRole("link", { name, exact: true });
    const ids = [];
    for (let round = 0; round < 2; round++) {
      ids.push(await create(page, "db"));
      await visit(page, "/vms");
      await listed("db").waitFor();
      await api(page, "DELETE", "/vms/db");
      await listed("db").waitFor({ state: "detached" });
    }
    await page.getByText("Recently deleted", { exact: true }).click();
    // The VM that was deleted last is the first row.
    await button(page, "Undelete db").nth(1).click();
    await listed("db").waitFor();
    assert.equal((await api(page, "GET", "/vms/db")).id, ids[0]);

    await button(page, "Undelete db").nth(1).waitFor({ state: "detached" });
    await button(page, "Undelete db").click();
    await submit(page, "Undelete", { "New name": "db-2" });
    await closed(page);
    await listed("db-2").waitFor();
    assert.equal((await api(page, "GET", "/vms/db-2")).id, ids[1]);
    for (const name of ["db", "db-2"]) {
      await api(page, "DELETE", `/vms/${name}?now=true`);
      await listed(name).waitFor({ state: "detached" });
    }
  },
};
