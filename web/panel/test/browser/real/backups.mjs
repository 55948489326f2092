// A backup of web-1. The target's directory exists only on n2, the VM's owner, so everything happens there.
import assert from "node:assert/strict";
import { button, closed, dialog, link, newPage, row, runSteps, sees, submit, visit } from "../support.mjs";
import { isInState, vmMenu } from "./guest.mjs";
import { signIn } from "./sign-in.mjs";

const ON_N2 = { Node: { option: "n2" } };

/** Waits for a job in the task strip, and fails at once with its reason. */
async function succeeds(page, title, result) {
  const job = page.getByRole("table", { name: "Your actions" }).getByRole("row").filter({ hasText: title });
  await sees(job, /^(Done|Failed)$/);
  assert.match(await job.innerText(), result);
  await button(page, "Clear finished").click();
}

const stepsOnN2 = {
  async "a target is added, and its sheet confirmed"(page, { origins, token }) {
    await page.goto(`${origins[1]}/backups`);
    await signIn(page, token);
    await sees(page, "None yet.");
    await button(page, "Add a target…").click();
    await button(page, "A directory…").click();
    await submit(page, "Add the target", {
      Name: "local",
      Path: "/var/lib/waifud/backups",
      "Read limit per second": "0",
    });
    await sees(dialog(page), "RESTIC_PASSWORD=");
    await submit(page, "Confirm", { "I keep a copy outside the cluster": true });
    await sees(row(page, "local"), "Fine");
  },

  async "the guest is backed up, verified and restored beside"(page) {
    await link(row(page, "web-1"), "web-1").click();
    await button(page, "Back up now: web-1").dblclick(); // A second job would make the next line fail.
    await succeeds(page, "Back up web-1 to local", /added .* to local/);
    await page.getByRole("button", { name: /^Verify / }).click();
    await submit(page, "Verify", ON_N2);
    await succeeds(page, "Verify backup", /All its data is correct/);
    await sees(page, /Last proven restore: verified/);
    await page.getByRole("button", { name: /^Restore / }).click();
    await submit(page, "Show the plan", { ...ON_N2, "Leave it stopped": true });
    await sees(dialog(page), "Restore as web-1-restored?");
    await submit(page, "Restore");
    await succeeds(page, "Restore web-1-restored", /Restored as web-1-restored on n2/);
    await visit(page, "/vms/web-1-restored");
    await isInState(page, "Stopped");
  },

  async "the copy and the target are removed"(page) {
    await vmMenu(page, "Delete…");
    const erase = { "Erase the disks at once; this cannot be undone": true };
    await submit(page, "Delete web-1-restored", { confirm: "web-1-restored", ...erase });
    await closed(page);
    await visit(page, "/backups");
    await button(page, "Remove local").click();
    await submit(page, "Remove local", { confirm: "local" });
    await sees(page, "None yet.");
  },
};

export const backupSteps = {
  async "backups work through the panel of the VM's owner"(_page, lab) {
    const page = await newPage(lab.browser);
    await runSteps(page, stepsOnN2, lab);
    await page.context().close();
  },
};
