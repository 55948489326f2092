// The life of the VM web-1 on n2, through the panel of n1.
import assert from "node:assert/strict";
import {
  button,
  closeDialog,
  closed,
  dialog,
  field,
  inspect,
  link,
  MARKUP,
  menuItem,
  QUOTED_MARKUP,
  row,
  sees,
  submit,
  visit,
} from "../support.mjs";

const KEY = `ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn ${MARKUP}`;

export const tab = (page, name) => link(page.getByRole("navigation", { name: "About this VM" }), name).click();
/** The page says for how long only when the owner has applied every change. */
export const isInState = (page, state) => sees(page.getByRole("main"), new RegExp(`^${state} on n\\d for `));
const editor = (page) => page.getByRole("textbox", { name: "Cloud-config" });

/** Not `fill`: when Chromium itself replaces coloured text, it tries an inline style, which the page's policy reports. */
async function write(page, text) {
  await editor(page).press("Control+a");
  await editor(page).press("Backspace");
  await page.keyboard.insertText(text);
}

export async function vmMenu(page, entry) {
  await button(page, "More actions").click();
  await menuItem(page, entry).click();
}

/** Opens the tab Console, and returns functions that run a command and wait for output. */
export async function openConsole(page) {
  await tab(page, "Console");
  const frame = page.frameLocator("iframe[title='Serial console']");
  await sees(frame, /^Connected/);
  return {
    shows: (text) => sees(frame.locator(".xterm-rows"), text),
    async run(command) {
      await frame.getByRole("textbox").focus();
      await page.keyboard.insertText(command);
      await page.keyboard.press("Enter");
    },
  };
}

export const guestSteps = {
  async "an image is uploaded from the browser"(page, { image }) {
    await visit(page, "/vms", "It is quiet here");
    await inspect(page);
    await link(page, "Open the catalog").click();
    await button(page, "Upload…").click();
    await field(dialog(page), "Image").setInputFiles(image);
    await submit(page, "Upload", { Template: "Not a name" });
    await dialog(page).getByRole("alert").waitFor();
    await inspect(page);
    await submit(page, "Upload", { Template: "tiny" });
    await closed(page);
    await sees(page, "Added version");
    await row(page, "tiny").waitFor();
    await inspect(page);
    await button(page, "Clear finished").click();
    await link(page, "tiny").click();
    await sees(page, "Versions kept");
    await inspect(page);
  },

  async "a refused form keeps its text and marks the line"(page) {
    await link(page, "Create VM").click();
    await field(page, "Name").fill("web-1");
    await page.getByLabel("Custom").check();
    await field(page, "Memory in GiB").fill("256M");
    await field(page, "Node").selectOption("n2");
    await field(page, "SSH keys").fill(KEY);
    await field(page, "Labels").fill(`env=prod\nnote=${QUOTED_MARKUP}`);
    await write(page, "#cloud-config\nruncmd: [\n");
    await button(page, "Create VM").click();
    await page.getByRole("alert").waitFor();
    await sees(page.locator(".editor"), "Error:");
    await inspect(page);
    await visit(page, "/tasks", "Running in the cluster");
    await page.goBack();
    assert.equal(await field(page, "Name").inputValue(), "web-1");
    await sees(editor(page), "runcmd");
    await write(page, "#cloud-config\nrun_cmd: [date]\n");
    await button(page, "Correct it").click();
    await sees(editor(page), "runcmd: [date]");
    await sees(page, "It would run on n2");
    await sees(page, "waifuctl create -n web-1");
  },

  async "a new VM boots, and its serial console takes input"(page) {
    await button(page, "Create VM").click();
    await isInState(page, "Running");
    const terminal = await openConsole(page);
    await terminal.shows("Please press Enter");
    await terminal.run("");
    await terminal.shows("/ #");
    await terminal.run(`echo '<img data-injected src=x>' $((6 * 7))`);
    await terminal.shows("<img data-injected src=x> 42");
    await inspect(page);
    // The guest has no shell on its screen, so this one reads a line from there.
    await terminal.run(`(echo wait''ing; read line; echo "screen got $line") < /dev/tty1`);
    await terminal.shows("waiting");
  },

  async "keys on the screen reach the guest, whose log shows them"(page) {
    await tab(page, "Screen");
    const frame = page.frameLocator("iframe[title='Screen']");
    await sees(frame, /^Connected/);
    await frame.locator("canvas").click();
    // Few keys, because the guest's keyboard buffers only 16 bytes while a busy machine keeps the guest waiting.
    await page.keyboard.type("k");
    await frame.getByRole("textbox").fill("A");
    await button(frame, "Type, then Enter").click();
    await inspect(page);
    await tab(page, "Logs");
    await sees(page, /screen got kA/);
    await sees(page, "<img data-injected src=x> 42");
    await inspect(page);
  },

  async "the cloud-config is edited and stays"(page) {
    await tab(page, "Cloud-config");
    await sees(editor(page), "runcmd: [date]");
    assert.equal(await field(page, "SSH keys").inputValue(), KEY);
    await write(page, `#cloud-config\nhostname: edited\n# ${MARKUP}\n`);
    await button(page, "Save").click();
    await sees(page, "Saved.");
    await page.reload();
    await sees(editor(page), "hostname: edited");
    await inspect(page);
  },

  async "a resize waits for the next start, or reboots"(page) {
    await tab(page, "Summary");
    await button(page, "Edit settings…").click();
    await dialog(page).waitFor();
    await inspect(page);
    await submit(page, "Save", { Description: MARKUP });
    await closed(page);
    await button(page, "Resize…").click();
    await submit(page, "Resize", { Memory: "much" });
    await dialog(page).getByRole("alert").waitFor();
    await inspect(page);
    // The guest booted with a maximum of at most twice its memory.
    await submit(page, "Resize", { Memory: "640M" });
    const pending = page.getByRole("region", { name: "Pending changes" });
    await sees(pending, "640");
    await sees(page, MARKUP);
    await inspect(page);
    await button(page, "Resize…").click();
    await submit(page, "Resize", { Memory: "576M", "If the running guest cannot apply it": { option: "now" } });
    await sees(page, "It is being rebooted");
    await button(page, "Clear finished").click();
    await pending.waitFor({ state: "detached" });
    await isInState(page, "Running");
  },

  async "a disk is added and a snapshot is taken"(page) {
    await vmMenu(page, "Pause");
    await isInState(page, "Paused");
    await button(page, "Resume").click();
    await isInState(page, "Running");
    await tab(page, "Hardware");
    await button(page, "Add a disk").click();
    await submit(page, "Add the disk", { Name: "data", Size: "64M" });
    await sees(row(page, "data"), "64 MiB");
    await isInState(page, "Running");
    await inspect(page);
    await tab(page, "Snapshots");
    await button(page, "Take a snapshot…").click();
    await submit(page, "Take the snapshot", { Name: "first", Note: MARKUP });
    await sees(row(page, "first"), MARKUP);
    await sees(row(page, "first"), /\d [KM]iB/);
    await button(page, "Edit the schedule…").click();
    await submit(page, "Save the schedule");
    await sees(page, /^Every 1d/);
    await inspect(page);
    await button(page, "More actions").click();
    await menuItem(page, "Make a template…").waitFor();
    await inspect(page);
    await page.keyboard.press("Escape");
    await tab(page, "History");
    await sees(page, "was created");
    await inspect(page);
  },

  async "a forward is added, linked and deleted"(page, { origins }) {
    await tab(page, "Summary");
    await sees(page, "add a forward to open a port");
    await button(page, "Add a forward…").click();
    await submit(page, "Add the forward", { Ports: "7443:80" });
    await sees(dialog(page).getByRole("alert"), "7443");
    await submit(page, "Add the forward", { Ports: "8080:80" });
    await sees(dialog(page), "8080/tcp leads to web-1");
    await sees(dialog(page), `${new URL(origins[1]).hostname} (n2)`);
    await inspect(page);
    await closeDialog(page);
    const url = `http://${new URL(page.url()).hostname}:8080`;
    assert.equal(await link(row(page, "8080/tcp"), url).getAttribute("href"), url);
    await sees(page, "got the forward 8080:80/tcp");
    await inspect(page);
    await visit(page, "/network", "Gateway and DNS");
    await sees(row(page, "8080/tcp"), /^Ready$/);
    await button(page, "Delete the forward 8080/tcp").click();
    await submit(page, "Delete the forward");
    await closed(page);
    await sees(page, "A forward opens a port");
  },

  async "the search is in the URL, and actions have results"(page) {
    await page.keyboard.press("?");
    await sees(dialog(page), "Keys and search");
    await closeDialog(page);
    await visit(page, "/tasks", "Running in the cluster");
    await page.keyboard.press("/");
    await field(page, "Search VMs").and(page.locator(":focus")).waitFor();
    await page.keyboard.type("node=n3");
    await sees(page, "No VM matches");
    assert.equal(new URL(page.url()).searchParams.get("q"), "node=n3");
    await field(page, "Search VMs").fill("label.env=prod");
    await field(page, "Select all listed VMs").check();
    await button(page, "Label…").click();
    await submit(page, "Change labels", { "Labels to set": `long=${"x".repeat(4096)}` });
    await sees(row(page, "Label web-1"), "Labels changed.");
    await sees(row(page, "web-1"), "long=xxx");
    await inspect(page);
    await button(page, "Clear finished").click();
    await visit(page, "/", "Recent events");
    await sees(page, /need.? your attention|Everything is fine/);
    await inspect(page);
  },
};
