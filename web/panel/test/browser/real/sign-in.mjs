// Signing in with a token and with a one-time link, and where that leads.
import assert from "node:assert/strict";
import { button, closeDialog, dialog, field, inspect, newPage, sees } from "../support.mjs";

export async function signIn(page, token) {
  await field(page, "With a token").fill(token);
  await button(page, "Sign in").click();
}

export async function accountMenu(page, entry) {
  await page.getByRole("button", { name: "Account and settings" }).click();
  await button(dialog(page), entry).click();
}

export const signInSteps = {
  async "a page without a session asks to sign in, then opens"(page, { origins, token }) {
    const response = await page.goto(`${origins[0]}/nodes`);
    assert.equal((await response.securityDetails()).subjectName, new URL(origins[0]).hostname);
    await signIn(page, "not-a-token");
    await sees(page.getByRole("alert"), "This token or link is unknown");
    await page.getByText("Did the browser warn").click();
    await inspect(page);
    await signIn(page, token);
    await sees(page, "n1, live");
    assert.equal(page.url(), `${origins[0]}/nodes`);
    const stored = await page.evaluate(() => document.cookie + JSON.stringify([localStorage, sessionStorage]));
    assert.ok(!stored.includes(token), "scripts can read the token");
  },

  async "signing in never leads to another site"(page, { origins }) {
    // The other site is another node, so that a failure of this test reaches nothing outside the lab.
    const other = new URL(origins[2]).host;
    for (const next of [`https://${other}/vms`, `//${other}`, `/\\${other}`]) {
      await page.goto(`${origins[0]}/sign-in?${new URLSearchParams({ next })}`);
      await sees(page, "Recent events");
      assert.equal(page.url(), `${origins[0]}/`);
    }
  },

  async "a one-time link works once and leaves the address"(page, { browser }) {
    await accountMenu(page, "Sign in on your phone or another node…");
    await page.getByRole("img", { name: "QR code" }).waitFor();
    await inspect(page);
    const url = await dialog(page).locator("code").first().innerText();
    await closeDialog(page);

    const phone = await newPage(browser, { viewport: { width: 390, height: 844 } });
    await phone.goto(url);
    await sees(phone, "Recent events");
    assert.equal(new URL(phone.url()).hash, "");
    await button(phone, "More").click();
    // The form may appear before signing out has loaded the page again, which would interrupt the next visit.
    await Promise.all([phone.waitForEvent("load"), button(phone, "Sign out").click()]);
    await sees(phone, "With a token");
    await phone.goto(url);
    await phone.getByRole("alert").waitFor();
    assert.equal(new URL(phone.url()).hash, "");
    assert.deepEqual(phone.errors, []);
    await phone.context().close();
  },
};
