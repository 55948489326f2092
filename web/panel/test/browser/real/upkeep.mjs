// Downloads of templates, and the rarer actions on a VM that never runs.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { createServer } from "node:http";
import { button, closeDialog, closed, dialog, field, inspect, link, row, sees, submit, visit } from "../support.mjs";
import { isInState, tab, vmMenu } from "./guest.mjs";

/** The least that is recognised as an ISO image: a volume descriptor in sector 16. */
const ISO = Buffer.alloc(64 * 1024);
ISO.write("\x01CD001\x01", 16 * 2048, "latin1");
const SHA256 = createHash("sha256").update(ISO).digest("hex");

/** Serves the image to the nodes. Its copy at /stalls.iso never ends. */
async function serveImages(address) {
  const server = createServer(({ url, method }, response) => {
    if (url === "/SHA256SUMS") return response.end(`${SHA256}  tools.iso\n`);
    response.writeHead(200, { "content-length": ISO.length });
    if (url === "/stalls.iso" && method === "GET") response.write(ISO.subarray(0, ISO.length / 2));
    else response.end(ISO);
  });
  await new Promise((resolve) => server.listen(0, address, resolve));
  return server.unref().on("connection", (socket) => socket.unref());
}

/** Submits the open dialog, and waits until it has closed. */
async function confirm(page, label, values) {
  await submit(page, label, values);
  await closed(page);
}

export const upkeepSteps = {
  async "downloads are listed, cancelled and refreshed"(page, { ownAddress }) {
    const origin = `http://${ownAddress}:${(await serveImages(ownAddress)).address().port}`;
    await visit(page, "/templates");
    await button(page, "Add an entry…").click();
    await confirm(page, "Add the entry", {
      Name: "tools",
      URL: `${origin}/tools.iso`,
      "File of checksums": "SHA256SUMS",
    });
    await button(page, "Add from a URL…").click();
    await submit(page, "Download", {
      URL: `${origin}/stalls.iso`,
      Template: "stalls",
      "SHA-256 or SHA-512": "0".repeat(64),
    });
    await button(dialog(page), "Close").click();
    await sees(row(page, "Downloading stalls"), "browser");
    await inspect(page);
    await button(page, "Cancel Downloading stalls").click();
    await sees(row(page, "Add stalls"), "Failed");
    await button(page, "Clear finished").click();

    await button(page, "Add tools").click();
    await sees(page, "Added version");
    await button(page, "Refresh tools").click();
    await sees(page, "It is up to date.");
    await link(page.getByRole("main"), "tools").click();
    await button(page, "Edit…").click();
    await confirm(page, "Save", { "Refresh it only on request": true });
    await sees(page, "On request");
  },

  async "disks and the CD of a stopped VM are changed"(page) {
    await visit(page, "/create?template=tiny");
    await field(page, "Name").fill("spare");
    await button(page, "Add a data disk").click();
    await field(page, "Start it at once").uncheck();
    await field(page, "It must have").fill("room=none");
    await sees(page, "has no label room=none");
    await field(page, "It must have").fill("");
    await field(page, "Address").fill("10.77.9.9");
    await sees(page, "It would run on");
    await button(page, "Create VM").click();
    await isInState(page, "Stopped");
    await sees(page, "10.77.9.9");
    await tab(page, "Hardware");
    await button(page, "Grow the disk data").click();
    await confirm(page, "Grow", { "New size": "11G" });
    await sees(row(page, "data"), "11 GiB");
    await button(page, "Detach the disk data").click();
    await confirm(page, "Detach data");
    await row(page, "data").waitFor({ state: "detached" });
    await isInState(page, "Stopped");
    await button(page, "Attach a disk…").click();
    await confirm(page, "Attach", { Name: "data" });
    await sees(row(page, "data"), "11 GiB");
    await button(page, "Delete the disk data").click();
    await confirm(page, "Delete data", { confirm: "data" });
    await row(page, "data").waitFor({ state: "detached" });
    await button(page, "Insert a CD").click();
    await confirm(page, "Insert");
    await button(page, "Eject").click();
    await sees(page, "The drive is empty.");
  },

  async "a VM is renamed, recreated and copied"(page) {
    await vmMenu(page, "Rename…");
    await confirm(page, "Rename", { "New name": "old-1" });
    await page.getByRole("heading", { name: "old-1" }).waitFor();
    await isInState(page, "Stopped");
    await vmMenu(page, "Recreate…");
    await confirm(page, "Recreate old-1", { confirm: "old-1" });
    await isInState(page, "Stopped");
    await tab(page, "Snapshots");
    await button(page, "Take a snapshot…").click();
    await confirm(page, "Take the snapshot", { Name: "brief" });
    await button(page, "Delete brief").click();
    await confirm(page, "Delete the snapshot", { confirm: "brief" });
    await row(page, "brief").waitFor({ state: "detached" });
    await vmMenu(page, "Copy…");
    await confirm(page, "Copy", { "Name of the new VM": "old-2", "Leave it stopped": true });
    await page.getByRole("heading", { name: "old-2" }).waitFor();
    await isInState(page, "Stopped");
  },

  async "an installer gets an empty disk"(page) {
    await visit(page, "/create?template=tools", "gets an empty disk");
    await field(page, "Name").fill("fresh");
    await field(page, "Start it at once").uncheck();
    await sees(page, "It would run on");
    await button(page, "Create VM").click();
    await isInState(page, "Stopped");
    await tab(page, "Hardware");
    await button(page, "Eject").waitFor();
  },

  async "a disk is uploaded, and imported after its plan"(page, { image }) {
    await visit(page, "/import", "no other domains");
    await button(page, "Upload…").click();
    await field(dialog(page), "Files").setInputFiles(image);
    await submit(page, "Upload");
    await button(dialog(page), "Change…").waitFor();
    await page.reload();
    await button(page, "Choices…").click();
    await submit(page, "Show the plan", { Name: "brought", "Leave it stopped": true });
    await sees(dialog(page), "Import brought?");
    await inspect(page);
    await confirm(page, "Import");
    await sees(row(page, "Import brought"), /brought is on n\d/);
    await button(page, "Clear finished").click();
    for (const name of ["brought", "fresh"]) {
      await visit(page, `/vms/${name}`);
      await isInState(page, "Stopped");
      await vmMenu(page, "Delete…");
      await confirm(page, `Delete ${name}`, { confirm: name, "Erase the disks at once; this cannot be undone": true });
    }
  },

  async "VMs move, and a node is evacuated and gets them back"(page) {
    const nodeOf = (name) => page.evaluate(async (vm) => (await (await fetch(`/api/v1/vms/${vm}`)).json()).node, name);
    const first = await nodeOf("old-1");
    await visit(page, "/vms?q=old-", "old-2");
    await field(page, "Select all listed VMs").check();
    await button(page, "Migrate…").click();
    await submit(page, "Show the plan", { Pool: "none" });
    await sees(dialog(page), "Nothing can move");
    await closeDialog(page);
    const to = first === "n3" ? "n1" : "n3";
    await button(page, "Migrate…").click();
    await field(dialog(page), "To").selectOption(to);
    await submit(page, "Show the plan");
    await sees(dialog(page), `To ${to}, stopped`);
    await inspect(page);
    await confirm(page, "Migrate 2 VMs");
    await sees(row(page, "Migrate old-2"), `It is on ${to}.`);
    await button(page, "Clear finished").click();
    await visit(page, `/nodes/${to}`);
    await button(page, `Evacuate ${to}…`).click();
    await confirm(page, `Evacuate ${to}`);
    while ((await nodeOf("old-2")) === to) await page.waitForTimeout(200);
    await sees(page, /[1-9] of \d+ VMs moved away/);
    await button(page, "Bring VMs back…").click();
    await confirm(page, "Bring VMs back");
    while (await page.evaluate(async () => /"(home|migration)":/.test(await (await fetch("/api/v1/vms")).text()))) {
      await page.waitForTimeout(200);
    }
    assert.equal(await nodeOf("old-2"), to);
  },

  async "a reboot and a shutdown show their plans"(page) {
    await visit(page, "/nodes");
    await button(page, "Reboot hosts…").click();
    await submit(page, "Show the plan", { "Let guests that cannot move shut down with their host": true });
    await sees(dialog(page), "Reboot n1, then n2");
    await closeDialog(page);
    await button(page, "Shut down…").click();
    await sees(dialog(page), "these hosts power off: n1, n2");
    await closeDialog(page);
  },

  async "several VMs are checked by their real names"(page) {
    /** @param {string} number */
    async function fill(number) {
      await visit(page, "/create?template=tiny");
      await field(page, "Name").fill("pair");
      await field(page, "Labels").fill("env = test, team=web");
      await field(page, "Start it at once").uncheck();
      await page.getByText("Copies, version and cloud-init").click();
      await field(page, "Number of VMs").fill(number);
    }
    await fill("2");
    await sees(page, "They would run on");
    await button(page, "Create VM").click();
    await row(page, "pair-2").waitFor();
    await fill("3");
    await sees(page, "They cannot be created like this");
    await button(page, "Create VM").click();
    await sees(page.getByRole("alert"), "pair-1");
    assert.equal(await field(page, "Name").inputValue(), "pair");
    for (const [name, text] of Object.entries({ "Number of VMs": "1", Name: "", Labels: "" }))
      await field(page, name).fill(text);
    await field(page, "Start it at once").check();
  },

  async "a list of labels is split, and the result is shown"(page) {
    await visit(page, "/vms?q=pair+team=web,env=test", "pair-2");
    await field(page, "Select all listed VMs").check();
    await button(page, "Label…").click();
    await confirm(page, "Change labels", { "Labels to set": "a=1,b=2", "Labels to remove": "team=db" });
    await sees(row(page, "Label pair-2"), "It has env=test, team=web, a=1, b=2.");
    await button(page, "Delete…").click();
    await confirm(page, "Delete 2 VMs", { confirm: "2", "Erase the disks at once; this cannot be undone": true });
    await sees(page, "No VM matches");
    await sees(row(page, "Delete pair-2"), "Done");
    await button(page, "Clear finished").click();
  },

  async "deleting several VMs asks for their number"(page) {
    await visit(page, "/vms?q=old-", "old-2");
    await field(page, "Select all listed VMs").check();
    await button(page, "Delete…").click();
    await confirm(page, "Delete 2 VMs", { confirm: "2", "Erase the disks at once; this cannot be undone": true });
    await sees(page, "No VM matches");
    await sees(row(page, "Delete old-2"), "Done");
    await button(page, "Clear finished").click();
  },
};
