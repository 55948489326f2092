// The forms for a new VM, for settings and for times: what they show, and what they send.
import assert from "node:assert/strict";
import { button, closeDialog, dialog, field, inspect, sees, submit } from "../support.mjs";
import { inventCluster } from "./data.mjs";

async function open(page, cluster, path) {
  cluster.answers = inventCluster();
  await page.goto(cluster.origin + path);
}

async function unfold(scope) {
  await scope.locator(".group").first().waitFor({ state: "attached" });
  for (const summary of await scope.locator(".group:not([open]) > summary").elementHandles()) await summary.click();
}

async function sent(page, label, values) {
  const request = page.waitForRequest((one) => one.method() !== "GET");
  await submit(page, label, values);
  const body = (await request).postDataJSON();
  await dialog(page).getByRole("alert").waitFor();
  await closeDialog(page);
  return body;
}

export const formSteps = {
  async "Create shows what the dry run would make"(page, cluster) {
    await open(page, cluster, "/create");
    await sees(page, /2 CPUs, 4 GiB of memory, a virtio disk of 64 GiB.*UEFI, Secure Boot and a TPM/);
    await unfold(page);
    assert.equal(await field(page, "Operating system").inputValue(), "windows");
    assert.ok(await field(page, "Secure Boot").isChecked());
    await field(page, "Disk operations").pressSequentially("500");
    await sees(page, "--disk-iops 500");
    await field(page, "Firmware").selectOption("bios");
    await sees(page, "gets “UEFI” all the same");
    await inspect(page);
  },

  async "every setting has a control, and pickers write the API's lists"(page, cluster) {
    await open(page, cluster, "/vms/shop-web-1");
    await button(page, "Edit settings…").click();
    await unfold(dialog(page));
    // Only apps have the others.
    const settings = cluster.answers["/schema/vm-settings"].filter(({ name }) => !name.startsWith("update_"));
    for (const { name } of settings) await page.locator(`#field-${name}`).waitFor();
    await inspect(page);
    const values = {
      "Start after": { option: "wiki" },
      "Start after: number 2": { option: "git" },
      "Boot order": { option: "network" },
      "VLANs on bridges: Tagged on br-lan": "30-39, 50",
      "Disk rate": "2",
      "Disk rate: unit": { option: "G" },
    };
    assert.deepEqual(await sent(page, "Save", values), {
      start_after: "wiki,git",
      boot_order: "network,cd",
      vlans: "+30-39+50",
      disk_rate: "2G",
    });
  },

  async "schedules have a time of day"(page, cluster) {
    await open(page, cluster, "/backups");
    await sees(page, "1d at mon-fri 03:00");
    await button(page, "Edit the schedule: All VMs to nas").click();
    const { at, verify_at } = await sent(page, "Save the schedule", {
      "Verify the newest at": "05:30",
      "Verify the newest at: days": { option: "sun" },
    });
    assert.deepEqual([at, verify_at], ["mon-fri 03:00", "sun 05:30"]);
  },
};
