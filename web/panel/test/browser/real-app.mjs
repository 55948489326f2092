// Creates, updates and rolls back an app with real Docker, in the panel of one node. tests/tests/guests/panel.rs starts it.
//
//   PANEL_N1         the node's address
//   PANEL_TOKEN      an operator's token
//   PANEL_REGISTRY   a registry without TLS, with the image `web`
//
// The script prints `push: VERSION` when the caller must push that version of the image.
import assert from "node:assert/strict";
import { signIn } from "./real/sign-in.mjs";
import { button, closed, field, inspect, launch, newPage, row, runSteps, SOON, sees, submit } from "./support.mjs";

const { PANEL_N1: host, PANEL_TOKEN: token, PANEL_REGISTRY: registry } = process.env;
const COMPOSE = `services:
  web:
    image: ${registry}/web
    command: [sh, -c, "echo $$VERSION $WORD >> /srv/index.html; echo serving; exec httpd -f -h /srv"]
    ports: ["8080:80"]
    volumes: [/srv]
    healthcheck: {test: [CMD, "true"], interval: 1m, timeout: 5m, start_period: 5m, start_interval: 2s}
`;

const served = async () => (await fetch(`http://${host}:8080/`, { headers: { connection: "close" } })).text();

const steps = {
  async "a file that cannot work leaves no VM"(page) {
    await page.goto(`https://${host}:7443/create/app`);
    await signIn(page, token);
    const values = { Name: "shop", "Compose file": `${COMPOSE}    imagge: x`, ".env": "WORD=hello", Host: registry };
    for (const [name, text] of Object.entries(values)) await field(page, name).fill(text);
    await field(page, "Allow plain HTTP and any certificate").check();
    await button(page, "Create app").click();
    await page.getByRole("alert").filter({ hasText: /./ }).waitFor();
    await sees(page, "imagge is not allowed");
    await inspect(page);
  },

  async "the mended file becomes an app with services and logs"(page) {
    await field(page, "Compose file").fill(COMPOSE);
    await button(page, "Create app").click();
    await page.waitForURL("**/vms/shop/app");
    await sees(row(page, "web"), "healthy");
    await sees(page, /web-1 +\| serving/);
    assert.equal(await served(), "1 hello\n");
    console.log("push: 2");
    await inspect(page);
  },

  async "an update keeps the data"(page) {
    await button(page, "Update…").click();
    await submit(page, "Update");
    await closed(page);
    await sees(page, "is updated and healthy");
    assert.equal(await served(), "1 hello\n2 hello\n");
  },

  async "a rollback brings back the image and the data"(page) {
    await button(page, "Roll back…").click();
    await submit(page, "Roll back");
    await sees(page, "is healthy with its old images and data");
    assert.equal(await served(), "1 hello\n1 hello\n");
  },
};

const browser = await launch();
try {
  const page = await newPage(browser);
  page.setDefaultTimeout(4 * SOON);
  await runSteps(page, steps);
} finally {
  await browser.close();
}
