// The pages for nodes, the network and access.
import assert from "node:assert/strict";
import {
  button,
  closeDialog,
  closed,
  dialog,
  inspect,
  link,
  MARKUP,
  newPage,
  QUOTED_MARKUP,
  row,
  sees,
  submit,
  visit,
} from "../support.mjs";
import { signIn } from "./sign-in.mjs";

export const clusterSteps = {
  async "a node is cordoned, labelled and offered a join line"(page) {
    await visit(page, "/nodes");
    await button(page, "Cordon n3").click();
    await sees(row(page, "n3"), "Cordoned");
    await inspect(page);
    await button(page, "Add a node…").click();
    await sees(dialog(page), "| waifud join -");
    await inspect(page);
    await closeDialog(page);
    await link(page.getByRole("main"), "n3").click();
    await button(page, "Uncordon n3").click();
    await sees(page, "Alive");
    await button(page, "Edit labels…").click();
    await submit(page, "Save", { Labels: `rack=${QUOTED_MARKUP}` });
    await closed(page);
    await sees(page, QUOTED_MARKUP);
    await page.locator("summary", { hasText: "Checks that are fine" }).click();
    await row(page, "libvirt").waitFor();
    await inspect(page);
    await button(row(page, "kvm"), "Acknowledge").click();
    await sees(row(page, "kvm"), "Acknowledged");
    await button(page, "Name a device…").click();
    await submit(page, "Name the device", { Name: "cache", "Path of the directory": "/media" });
    await closed(page);
    await sees(row(page, "cache"), "Directory");
    await inspect(page);
    await button(page, "Forget cache").click();
    await sees(page, "No device has a name");
  },

  async "a laptop gets a configuration, and its key stays here"(page) {
    await visit(page, "/network", "Gateway and DNS");
    await button(page, "Add a laptop…").click();
    const request = page.waitForRequest((sent) => sent.method() === "POST");
    await submit(page, "Add it", { Name: "laptop" });
    await page.getByRole("img", { name: "QR code" }).waitFor();
    const [, privateKey] = /PrivateKey = (\S{44})\n/.exec(await dialog(page).locator("code").innerText());
    assert.ok(!(await request).postData().includes(privateKey));
    await inspect(page);
    await closeDialog(page);
    await row(page, "laptop").waitFor();
    await inspect(page);
    await button(page, "Remove laptop").click();
    await submit(page, "Remove laptop");
    await sees(page, "None yet.");
  },

  async "a viewer gets explanations, until the token is revoked"(page, { browser, origins }) {
    await visit(page, "/access", "Audit log");
    await button(page, "Create a token…").click();
    await dialog(page).waitFor();
    await inspect(page);
    await submit(page, "Create the token", { "What it is for": MARKUP, Scope: "env=prod" });
    await sees(dialog(page), "Your new token");
    const token = await dialog(page).locator("code").innerText();
    await closeDialog(page);
    await row(page, MARKUP).waitFor();
    await sees(page.getByRole("table", { name: "Audit log" }), "was cordoned");
    await inspect(page);

    const viewer = await newPage(browser);
    await viewer.goto(`${origins[0]}/vms/web-1/console`);
    await signIn(viewer, token);
    await sees(viewer.getByRole("main"), "This needs the role operator");
    // By keyboard, because a click would wait for the button to be enabled.
    await button(viewer, "Stop…").press("Enter");
    await sees(dialog(viewer), "This needs the role operator");
    await inspect(viewer);
    await closeDialog(viewer);

    await button(page, `Revoke ${MARKUP}`).click();
    await submit(page, "Revoke the token");
    await closed(page);
    await sees(viewer, "With a token");
    assert.deepEqual(viewer.errors, []);
    await viewer.context().close();
  },
};
