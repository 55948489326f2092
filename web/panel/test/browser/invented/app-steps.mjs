// Creating an app and changing its stack in the invented cluster.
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
  row,
  sees,
  submit,
  visit,
} from "../support.mjs";
import { FILES, linesOf, printed } from "./apps.mjs";
import { inventCluster, inventVm } from "./data.mjs";

const COMPOSE = "services:\n  web:\n    image: nginx\n";
const failed = (detail, unchanged) => ({ type: "failed", problem: { code: "invalid", detail }, unchanged });

/** The body of the request that `act` causes. */
async function bodyOf(page, pattern, act) {
  const waiting = page.waitForRequest((request) => request.method() === "POST" && pattern.test(request.url()));
  await act();
  return (await waiting).postDataJSON();
}

/** Lets the cluster build the template, and create and delete one VM. Returns the list of those requests. */
async function acceptChanges(page, cluster) {
  const requests = [];
  const vm = inventVm("blog", 900);
  vm.status.app = { state: "empty" };
  const others = cluster.answers["/vms"];
  cluster.answers[`/vms/${vm.id}/app`] = { health: vm.status.app };
  await page.route(/\/api\/v1\/(vms|vms\/id-900\?.*|templates\/apps\/from-catalog)$/, async (route) => {
    const request = route.request();
    if (request.method() === "GET") return route.fallback();
    requests.push([`${request.method()} ${request.url().split("/v1")[1]}`, request.postDataJSON()]);
    if (request.url().endsWith("catalog")) {
      const log = [{ text: "unpacking docker.io" }];
      cluster.answers["/tasks"] = [{ id: "k9", kind: "build", object: "template/apps", log }];
      await sees(page.getByRole("main"), log[0].text);
      await sees(page, "Building the template apps");
      cluster.answers["/templates"].push({ name: "apps", versions: [] });
      return route.fulfill({ json: {} });
    }
    cluster.answers["/vms"] = request.method() === "POST" ? [...others, vm] : others;
    return route.fulfill({ json: request.method() === "POST" ? { vm } : vm });
  });
  return requests;
}

export const appSteps = {
  async "a refused app leaves no VM, and the form keeps its input"(page, cluster) {
    cluster.answers = inventCluster();
    const requests = await acceptChanges(page, cluster);
    const answer = (...lines) => Object.assign(cluster.answers, { "POST /vms/id-900/app": linesOf(...lines) });
    const create = () => bodyOf(page, /\/app$/, () => button(page, "Create app").click());
    await page.goto(`${cluster.origin}/create`);
    await link(page, "App").click();
    await field(page, "Compose file").fill(COMPOSE);
    for (const [name, text] of Object.entries({ Name: "blog", ".env": "A=1", "Data disk in GiB": "50" }))
      await field(page, name).fill(text);
    await field(page, "Floating address").fill("192.0.2.60");
    answer({ type: "output", text: MARKUP }, failed("the port 80 is taken", true));
    const up = { files: { "compose.yaml": COMPOSE, ".env": "A=1" }, origin: "the web panel", at: "192.0.2.60" };
    assert.deepEqual(await create(), { up });
    await sees(page.getByRole("alert"), "The port 80 is taken");
    await sees(page, MARKUP);
    await inspect(page);
    assert.deepEqual(requests.splice(0), [
      ["POST /templates/apps/from-catalog", {}],
      ["POST /vms", { name: "blog", template: "apps", disks: { data: "50G" }, labels: {} }],
      ["DELETE /vms/id-900?now=true", null],
    ]);

    // The VM stays if its stack has started, and if the answer breaks off.
    for (const [lines, text] of [
      [[failed("web is unhealthy", false)], "is unhealthy"],
      [[{ type: "step", text: "pulling" }], "closed before the end"],
      [[{ type: "done", text: "the stack is healthy" }], "The stack is healthy"],
    ]) {
      answer(...lines);
      await visit(page, "/create/app", "Create an app");
      assert.deepEqual(await create(), { up });
      await page.waitForURL("**/vms/blog/app");
      await sees(page, text);
      assert.deepEqual(
        requests.splice(0).map(([line]) => line),
        ["POST /vms"],
      );
    }
    await visit(page, "/create/app", "Create an app");
    assert.equal(await field(page, "Compose file").inputValue(), "");
    await page.getByRole("radio", { name: "An image" }).check();
    await field(page, "Image").fill("nginx:1");
    await inspect(page);
    assert.equal(JSON.parse((await create()).up.files["compose.yaml"]).services.app.image, "nginx:1");
    await page.waitForURL("**/vms/blog/app");
    await visit(page, "/create", "It would run on");
    assert.equal(await page.getByRole("radio", { name: "apps" }).count(), 0);
    await page.unrouteAll();
  },

  async "the tab of an app sends each request, and warns first"(page, cluster) {
    cluster.answers = inventCluster();
    const vm = cluster.answers["/vms"].find(({ name }) => name === "paperless");
    const app = cluster.answers[`/vms/${vm.id}/app`];
    const sent = async (act) => {
      const body = await bodyOf(page, /\/app$/, act);
      await closed(page);
      await sees(page, "The stack is healthy");
      return body;
    };
    await page.goto(`${cluster.origin}/vms/paperless/app`);
    await sees(page, "INFO Listening");
    await sees(row(page, "web"), "8000:8000/tcp");
    await link(page, "http://192.0.2.1:8000").waitFor();
    await field(page, "Follow").check();
    await button(page, "Files…").click();
    await submit(page, "Show the changes", { "compose.yaml": COMPOSE });
    await sees(dialog(page), "service web");
    await inspect(page);
    const path = `POST /vms/${vm.id}/app`;
    const accepted = cluster.answers[path];
    cluster.answers[path] = linesOf({ type: "output", text: "line 3: no such key" }, failed("it is not valid", true));
    await submit(page, "Apply and start");
    await sees(page.getByRole("main"), "It is not valid");
    await button(page, "Files…").click();
    await submit(page, "Show the changes");
    await sees(dialog(page), "line 3: no such key");
    cluster.answers[path] = accepted;
    await submit(page, "Show the changes");
    await sees(dialog(page), "service web");
    const edited = { files: { ...FILES.files, "compose.yaml": COMPOSE }, origin: "the web panel" };
    assert.deepEqual(await sent(() => submit(page, "Apply and start")), { up: edited });
    await button(page, "Roll back…").click();
    await sees(dialog(page), "2 d ago (the snapshot before-1)");
    assert.deepEqual(await sent(() => submit(page, "Roll back")), { rollback: {} });
    await button(page, "Down…").click();
    assert.deepEqual(await sent(() => submit(page, "Stop the containers")), { down: {} });

    Object.assign(app, {
      health: { state: "down" },
      outside: ["media"],
      update: { ...app.update, snapshot: undefined },
    });
    await sees(page, "Volumes outside the VM");
    assert.equal(await button(page, "Roll back…").getAttribute("aria-disabled"), "true");
    assert.deepEqual(await sent(() => button(page, "Up").click()), { up: FILES });
    cluster.answers[`POST /vms/${vm.id}/exec`] = printed(JSON.stringify({ ...FILES, left_out: ["logo.png"] }));
    await button(page, "Up").click();
    await submit(page, "Show the changes");
    await sees(dialog(page), "cannot send these files again: logo.png.");
    assert.deepEqual(await sent(() => submit(page, "Apply and start")), { up: FILES });
    app.health = { state: "healthy" };
    await button(page, "Down…").waitFor();
    await button(page, "Update…").click();
    await sees(dialog(page), "media is outside the VM");
    await inspect(page);
    const update = await sent(() => submit(page, "Update anyway", { "Also the system": true }));
    assert.deepEqual(update, { update: { system: true } });

    cluster.answers[`POST /vms/${vm.id}/exec`] = printed(MARKUP, 1);
    const { command } = await bodyOf(page, /\/exec$/, () =>
      page.getByRole("combobox", { name: "Service" }).selectOption("db"),
    );
    assert.equal(command.join(" "), "/usr/bin/app compose logs --tail 200 --follow -- db");
    await sees(page, MARKUP);
    await sees(page, "exit code 1");
    await inspect(page);
  },

  async "only apps have the tab and the settings, and viewers only the status"(page, cluster) {
    const answers = inventCluster();
    const vm = answers["/vms"].find(({ name }) => name === "paperless");
    Object.assign(vm.status.app, { state: "unhealthy", problems: ["web restarts"] });
    cluster.answers = answers;
    await page.goto(`${cluster.origin}/vms`);
    await sees(page, "web restarts");
    for (const [name, count] of Object.entries({ paperless: 1, wiki: 0 })) {
      await visit(page, `/vms/${name}`, `waifuctl ssh ${name}`);
      assert.equal(await link(page, "App").count(), count);
      await button(page, "Edit settings…").click();
      await sees(dialog(page), "Placement");
      assert.equal(await dialog(page).getByText("Scheduled updates").count(), count);
      await closeDialog(page);
    }
    answers["/tasks"].push({
      id: "k8",
      kind: "app",
      detail: "rollback",
      object: "vm/paperless",
      log: [{ text: "restoring" }],
    });
    await visit(page, "/tasks");
    await sees(row(page, "Rolling back the app paperless"), "restoring");
    answers["/session"] = { name: "guest", role: "viewer", scope: {} };
    await page.goto(`${cluster.origin}/vms/paperless/app`);
    await row(page, "web").waitFor();
    assert.equal(await button(page, "Update…").or(field(page, "Follow")).count(), 0);

    answers["/session"] = { name: "team", role: "operator", scope: { team: "web" } };
    await page.goto(`${cluster.origin}/create/app`);
    await sees(page, "waifuctl template add apps");
    assert.equal(await field(page, "Labels").inputValue(), "team=web");
    cluster.answers = inventCluster();
    await page.goto(cluster.origin);
  },
};
