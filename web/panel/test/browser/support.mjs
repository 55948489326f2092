// What all browser scripts share: Chromium, steps, and the checks that apply to every page.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

/** The limit for things that are quick on an idle machine, but slow on one that is busy with other tests. */
export const SOON = 180_000;
/** If this ever becomes markup, the page has an element `[data-injected]`. */
export const MARKUP = `"'></td><img data-injected src=x onerror=alert(1)><b data-injected x-init="alert(2)">`;
/** As the value of a label, which needs quotes because of its `KEY=`. */
export const QUOTED_MARKUP = `"${MARKUP.replaceAll('"', '""')}"`;

const AXE = await readFile(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

export function launch(args = []) {
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: ["--disable-gpu", "--disable-quic", ...args],
    timeout: SOON,
  });
}

/** A page in a browser profile of its own. It collects script errors and violations of the Content-Security-Policy. */
export async function newPage(browser, options = {}) {
  const defaults = { ignoreHTTPSErrors: true, reducedMotion: "reduce", viewport: { width: 1440, height: 800 } };
  const context = await browser.newContext({ ...defaults, ...options });
  context.setDefaultTimeout(Number(process.env.PANEL_TIMEOUT ?? SOON));
  const page = await context.newPage();
  page.errors = [];
  page.on("pageerror", (error) => page.errors.push(error.stack || error.message));
  page.on("console", (message) => {
    // Refusals and dead nodes are part of the tests. noVNC reports every closed connection.
    const isExpected =
      /Failed to load resource|WebSocket (connection|on-error)|Failed (when|while) connect|Unexpected server disconnect/.test(
        message.text(),
      );
    if (["error", "warning"].includes(message.type()) && !isExpected) page.errors.push(message.text());
  });
  page.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") page.errors.push(`a script opened a dialog: ${dialog.message()}`);
    return dialog.accept();
  });
  return page;
}

/** Runs named steps in order. A failure is reported with the text of the page. */
export async function runSteps(page, steps, ...args) {
  for (const [name, step] of Object.entries(steps)) {
    try {
      await step(page, ...args);
      assert.deepEqual(page.errors, []);
      console.log(`ok: ${name}`);
    } catch (error) {
      console.error(
        `failed: ${name}\n${page.url()}\n${page.errors.join("\n")}\n${(await page.locator("body").innerText()).slice(0, 4000)}`,
      );
      throw error;
    }
  }
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: true });
export const menuItem = (page, name) => page.getByRole("menuitem", { name, exact: true });
/** Presses buttons or entries of a menu, one after the other. */
export async function choose(page, ...labels) {
  for (const label of labels) await button(page, label).or(menuItem(page, label)).last().click();
}
export const link = (scope, name) => scope.getByRole("link", { name, exact: true });
export const field = (scope, name) => scope.getByLabel(name, { exact: true });
export const dialog = (page) => page.getByRole("dialog");
export const sees = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();
export const row = (page, name) =>
  page.getByRole("row").filter({ has: page.getByRole("rowheader", { name, exact: true }) });

/** Opens a page as a link does, without loading the document again. */
export async function visit(page, path, text) {
  // A dialog with typed text holds the page.
  if (await dialog(page).count()) {
    await page.keyboard.press("Escape");
    await closed(page);
  }
  await page.evaluate((to) => {
    history.pushState(null, "", to);
    dispatchEvent(new PopStateEvent("popstate"));
  }, path);
  if (text) await sees(page.getByRole("main"), text);
}

/** Fills the fields of the open dialog by their labels, and submits it. */
export async function submit(page, label, values = {}) {
  for (const [name, value] of Object.entries(values)) {
    const input = name === "confirm" ? dialog(page).getByLabel("To confirm") : field(dialog(page), name);
    if (typeof value === "boolean") await input.setChecked(value);
    else if (value.option) await input.selectOption(value.option);
    else await input.fill(value);
  }
  await button(dialog(page), label).click();
}

/** A dialog loses its role at once, but holds the page until its element is removed. */
export const closed = (page) => page.locator("dialog").waitFor({ state: "detached" });

export async function closeDialog(page) {
  await dialog(page).waitFor();
  await page.keyboard.press("Escape");
  await closed(page);
}

export async function assertNoMarkup(page) {
  for (const frame of page.frames())
    assert.equal(await frame.locator("[data-injected]").count(), 0, `markup in ${frame.url()}`);
}

export async function assertFitsPhone(page) {
  const before = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 740 });
  const tooWide = await page.evaluate(() => {
    const box = document.querySelector("dialog[open]") ?? document.documentElement;
    if (box.scrollWidth <= box.clientWidth) return "";
    const outside = [...box.querySelectorAll("*")].filter((element) => element.getBoundingClientRect().right > 360);
    return `${box.scrollWidth} px: ${outside.slice(0, 8).map((element) => element.cloneNode().outerHTML.slice(0, 80))}`;
  });
  assert.ok(!tooWide, `${page.url()} is too wide for a phone, ${tooWide}`);
  await page.setViewportSize(before);
}

/** Runs axe-core in both themes. They differ only in colours, so the dark one needs only the rules about those. */
export async function assertAccessible(page) {
  for (const [colorScheme, runOnly] of [
    ["dark", ["color-contrast", "link-in-text-block"]],
    ["light", undefined],
  ]) {
    await page.emulateMedia({ colorScheme });
    for (const frame of page.frames()) {
      // Evaluated scripts are not subject to the page's Content-Security-Policy.
      if (!(await frame.evaluate(() => "axe" in window))) await frame.evaluate(AXE);
      const options = { runOnly, iframes: false, preload: false, resultTypes: ["violations"] };
      const violations = await frame.evaluate(async (given) => {
        const found = await window.axe.run(document.querySelector("dialog[open]") ?? document, given);
        return found.violations.map(
          ({ id, nodes }) => `${id}: ${nodes.map((node) => node.html.slice(0, 200)).join(" | ")}`,
        );
      }, options);
      assert.deepEqual(violations, [], `${frame.url()} in the ${colorScheme} theme: ${violations}`);
    }
  }
}

/** All checks that apply to every page and dialog. */
export async function inspect(page) {
  await assertNoMarkup(page);
  await assertFitsPhone(page);
  await assertAccessible(page);
}
