// The headers and warnings of requests, with a fake `fetch`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { refuseSecond, saveSchedule } from "../../src/actions/retention.js";
import { hooks, read, send } from "../../src/api/client.js";

/** Records requests and shown warnings. Every PUT and DELETE gets a warning. */
function record(postStatus = 200) {
  const log = [];
  hooks.warned = (text) => log.push(text);
  globalThis.fetch = async (url, { method = "GET", headers }) => {
    log.push(`${method} ${url.replace("/api/v1", "")} ${headers["waifu-vm-id"] ?? "-"}`);
    if (method === "POST") return new Response("{}", { status: postStatus });
    return new Response("{}", { headers: { "waifu-warning": "warning" } });
  };
  return log;
}

test("the id in a path is also sent as a header", async () => {
  const log = record();
  await read("/vms");
  await read("/vms/ec2a/disks");
  await send("DELETE", "/vms/ec2a?dry_run=true", undefined, { onWarning: (text) => log.push(`got ${text}`) });
  assert.deepEqual(log, [
    "GET /vms -",
    "GET /vms/ec2a/disks ec2a",
    "DELETE /vms/ec2a?dry_run=true ec2a",
    "got warning",
  ]);
});

test("adding a schedule never replaces one", async () => {
  const daily = { cluster: false, labels: { a: "1", b: "2" }, target: "nas", every: "1d", at: "03:00", keep: "7d" };
  globalThis.fetch = async () => new Response(JSON.stringify([daily]));
  const add = (wanted) => refuseSecond("/backup-schedules", { target: "nas", ...wanted });
  await assert.rejects(add({ labels: { b: "2", a: "1" } }), /already: every 1d at 03:00, keeping 7d/);
  await add({ labels: { a: "1" } });
  await add({ labels: daily.labels, target: "cloud" });
});

test("a schedule's delay is shown unless it was skipped", async () => {
  const put = "PUT /backup-schedules?replace=true ec2a";
  const post = "POST /backup-schedules/now ec2a";
  const save = (now) => saveSchedule("/backup-schedules", { vm: "ec2a" }, now);
  let log = record();
  await save("");
  assert.deepEqual(log, [put, "warning"]);
  log = record();
  await save("yes");
  assert.deepEqual(log, [put, post]);
  log = record(403);
  await assert.rejects(save("yes"));
  assert.deepEqual(log, [put, post, "warning"]);
});
