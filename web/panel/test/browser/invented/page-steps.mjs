// The menu of a VM, the page of a node, the list of tasks, the overview's findings, uploads, and sections that load.
import assert from "node:assert/strict";
import {
  button,
  choose,
  closeDialog,
  dialog,
  field,
  inspect,
  menuItem,
  row,
  sees,
  submit,
  visit,
} from "../support.mjs";
import { inventCluster } from "./data.mjs";
import { PAGES } from "./pages.mjs";

const vmOf = (answers, name) => answers["/vms"].find((vm) => vm.name === name);
const hasFocus = (locator) => locator.and(locator.page().locator(":focus")).waitFor();
const loading = (page) => page.locator(".loading").filter({ visible: true });

async function open(page, cluster, path, prepare = () => {}) {
  cluster.answers = inventCluster();
  prepare(cluster.answers);
  await page.goto(cluster.origin + path);
}

export const pageSteps = {
  async "a VM's menu opens at its button, and works by keyboard"(page, cluster) {
    await open(page, cluster, "/vms/wiki", (answers) => {
      vmOf(answers, "wiki").template = { name: "no-template", version: "0".repeat(64) };
    });
    const opener = button(page, "More actions");
    const menu = page.getByRole("menu");
    await opener.press("Enter");
    await hasFocus(menuItem(page, "Resize…"));
    const [above, below] = [await opener.boundingBox(), await menu.boundingBox()];
    assert.ok(Math.hypot(below.x + below.width - above.x - above.width, below.y - above.y - above.height) < 16);
    await menuItem(page, "Make a template…").waitFor();
    await inspect(page);
    await page.keyboard.press("ArrowUp");
    await hasFocus(menuItem(page, "Delete…"));
    await page.keyboard.press("Escape");
    await menu.waitFor({ state: "detached" });
    await hasFocus(opener);

    await choose(page, "More actions", "Export as a file…");
    assert.doesNotMatch(await dialog(page).locator("code").innerText(), /template/);
    assert.equal(await menu.count(), 0);
    await closeDialog(page);
    await hasFocus(opener);
  },

  async "a node lists its VMs and replicas, and shows its evacuation"(page, cluster) {
    await open(page, cluster, "/nodes/kaki", (answers) => {
      answers["/nodes"][0].evacuated = true;
      answers["/nodes/*/doctor"].node = "kaki";
      vmOf(answers, "git").status.home = "kaki";
      vmOf(answers, "backup").status.stays = "no other node has its device";
    });
    await sees(page, /^1 of \d+ VMs moved away/);
    await sees(row(page, "backup"), "no other node has its device");
    await sees(page.getByRole("table", { name: "Replicas" }), "nextcloud");
    await row(page, "kvm").waitFor();
    assert.equal(await row(page, "libvirt").count(), 0);
    await page.getByText("Checks that are fine: 2").click();
    await row(page, "libvirt").waitFor();
    await inspect(page);
    await button(page, "Bring VMs back…").click();
    await Promise.all([page.waitForRequest("**/nodes/kaki/restore"), submit(page, "Bring VMs back")]);
    await sees(dialog(page), "cannot do that");
  },

  async "an evacuation's plan names the VMs that may stay"(page, cluster) {
    await open(page, cluster, "/nodes/yuzu", (answers) => {
      vmOf(answers, "wiki").desired = "stopped";
      answers["/nodes/*/doctor"].findings = [{ check: "other", verdict: "warning", seen: "wiki does not leave" }];
    });
    await sees(page, /^wiki does not leave\./);
    await button(page, "Evacuate yuzu…").click();
    const line = (name) => dialog(page).getByRole("listitem").filter({ hasText: name }).innerText();
    assert.match(await line("wiki"), /It stays if/);
    assert.doesNotMatch(await line("dns-1"), /It stays if/);
  },

  async "a data disk named root differs from the root disk"(page, cluster) {
    await open(page, cluster, "/vms/wiki/hardware", (answers) => {
      vmOf(answers, "wiki").disks = { root: 2 ** 30 };
    });
    await button(row(page, "root"), "Export wiki-root").waitFor();
    await button(row(page, "root (data disk)"), "Export wiki-disk-root").waitFor();
  },

  async "the list shows labels on a laptop and on a phone"(page, cluster) {
    await open(page, cluster, "/vms");
    const before = page.viewportSize();
    for (const width of [1280, 390]) {
      await page.setViewportSize({ width, height: 800 });
      await sees(row(page, "ci-runner-1"), "team=ci");
    }
    await page.setViewportSize(before);
  },

  async "a migration is one row with its own time"(page, cluster) {
    await open(page, cluster, "/vms/wiki", (answers) => {
      Object.assign(answers["/tasks?all=true"][0], { kind: "snapshot", object: "vm/git", detail: "expire" });
    });
    await choose(page, "More actions", "Migrate…", "Show the plan");
    await button(page, "Migrate wiki").waitFor();
    const vm = vmOf(cluster.answers, "wiki");
    vm.status.migration = { id: "m1", to: "kaki", phase: "copying" };
    const started_at = new Date(Date.now() - 2.5 * 3_600_000);
    cluster.answers["/tasks"] = [{ id: "m1", kind: "migration", object: "vm/wiki", started_at, started_by: "uid 0" }];
    await page.route("**/migrate", (route) => route.fulfill({ json: { task: "m1", from: vm.node, to: "kaki" } }), {
      times: 1,
    });
    await submit(page, "Migrate wiki");
    await sees(page.getByRole("main"), /Moving on \w+ for 2 h/);
    // The other task is a VM that is being prepared.
    await sees(page, /^2 tasks$/);
    assert.equal(await page.locator(".tasks tbody tr", { hasText: "wiki" }).count(), 1);
    await sees(row(page, "Moving wiki"), "2 h");
    await sees(row(page, "Moving wiki"), "root");
    Object.assign(vm, { node: "kaki", status: { state: "running" } });
    cluster.answers["/tasks?all=true&id=m1"] = [{ id: "m1", result: "done" }];
    await sees(row(page, "Migrate wiki"), "It is on kaki.");
    await visit(page, "/tasks", "Deleting expired snapshots of git");
  },

  async "a cancelled migration is no failure"(page, cluster) {
    await open(page, cluster, "/vms/wiki");
    await choose(page, "More actions", "Migrate…", "Show the plan");
    await button(page, "Migrate wiki").waitFor();
    const { node } = vmOf(cluster.answers, "wiki");
    cluster.answers["/tasks?all=true&id=m2"] = [{ id: "m2", result: "cancelled" }];
    await page.route("**/migrate", (route) => route.fulfill({ json: { task: "m2", from: node, to: "kaki" } }), {
      times: 1,
    });
    await submit(page, "Migrate wiki");
    await sees(row(page, "Migrate wiki"), "Cancelled");
    await sees(row(page, "Migrate wiki"), `It stays on ${node}.`);
  },

  async "the overview repeats no cause, and omits no warning"(page, cluster) {
    const cause = "node ume (192.0.2.3:7443) cannot be reached: no answer";
    await open(page, cluster, "/", (answers) => {
      answers["/cluster"].quorum = false;
      answers["/cluster"].advice[0].message += `. The last connection error: ${cause}`;
      const warning = (seen, more) => ({ check: "other", verdict: "warning", seen, ...more });
      answers["/nodes/*/doctor"].findings = [
        warning(cause, { silent_node: "ume" }),
        warning(`the replica of git on ume is old: ${cause}`, { silent_node: "ume" }),
        warning("no backup: the cluster's state", {
          topic: "backup coverage",
          remedy: "waifuctl backup schedule --cluster --every 1d",
        }),
      ];
    });
    await sees(page, "no backup: the cluster's state");
    await sees(page, "the replica of git on ume is old");
    assert.equal((await page.getByRole("main").innerText()).match(/cannot be reached/g).length, 1);
    await sees(row(page, "yuzu"), "Voter");
  },

  async "an upload is named after its file, and can be Windows"(page, cluster) {
    await open(page, cluster, "/templates", (answers) => Object.assign(answers, { "/templates/*": {} }));
    await button(page, "Upload…").click();
    const nameAfter = async (name) => {
      await field(page, "Image").setInputFiles({ name, mimeType: "application/octet-stream", buffer: Buffer.of(0) });
      return field(page, "Template").inputValue();
    };
    assert.equal(await nameAfter("haos_ova-16.2.qcow2.xz"), "haos-ova-16.2");
    assert.equal(await nameAfter("Win11_24H2 (x64).ISO"), "win11-24h2-x64");
    await field(page, "Template").fill("win11");
    assert.equal(await nameAfter("other.iso"), "win11");
    await Promise.all([
      page.waitForRequest("**/templates/win11/versions?os=windows"),
      submit(page, "Upload", { "Operating system": { option: "Windows" } }),
    ]);
    await dialog(page).getByRole("alert").waitFor();
  },

  async "sections show that they load, until their read fails"(page, cluster) {
    await page.route("**/api/v1/objects", () => {});
    await open(page, cluster, "/alerts");
    await loading(page).waitFor();
    await page.unroute("**/api/v1/objects");

    const essential = ["/session", "/cluster", "/vms", "/nodes", "/templates"];
    cluster.answers = Object.fromEntries(essential.map((path) => [path, cluster.answers[path]]));
    for (const [, path] of PAGES) {
      await page.goto(cluster.origin + path);
      await page.locator("main .view h1").first().waitFor();
      await page.waitForFunction(
        () => ![...document.querySelectorAll(".loading")].some((one) => one.checkVisibility()),
      );
    }
  },
};
