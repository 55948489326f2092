// The requests of an app's forms, and the texts about its updates.
import assert from "node:assert/strict";
import { test } from "node:test";
import { parse } from "yaml";
import {
  appRequests,
  editablePaths,
  emptyApp,
  rollbackText,
  updateText,
  updateWarnings,
  whyNoRollback,
  withEdits,
} from "../../src/logic/apps.js";
import { settingFields } from "../../src/logic/setting-fields.js";
import { vmReason } from "../../src/logic/states.js";

const requests = (fields) => appRequests({ ...emptyApp(), ...fields });
const composeOf = (fields) => parse(requests({ source: "image", image: "x:1", ...fields }).up.files["compose.yaml"]);
const UPDATE = { at: "2027-01-03T12:00:00Z", phase: "rolled_back", snapshot: "update-1", why: "web restarts" };
const NOW = Date.parse("2027-01-03T15:00:00Z");

test("a pasted file is sent as it is", () => {
  const compose = "services: {a: {image: $IMAGE}}\n";
  const { vm, up } = requests({ compose, env: " \n", memory: "512M", disk: "50", labels: "team=web" });
  assert.deepEqual(up.files, { "compose.yaml": compose });
  assert.deepEqual(vm, {
    name: undefined,
    template: "apps",
    memory: "512M",
    disks: { data: "50G" },
    labels: { team: "web" },
  });
});

test("a dollar in an image's options stays text", () => {
  const { app } = composeOf({ variables: 'A=$HOME "x": #y\n\nB=$$&=', volumes: "./$d:/d" }).services;
  assert.deepEqual(app.environment, ['A=$$HOME "x": #y', "B=$$$$&="]);
  assert.deepEqual(app.volumes, ["./$$d:/d"]);
});

test("named volumes are declared, and a port alone keeps its number", () => {
  const file = composeOf({ volumes: "data:/data:ro\n/mnt/a:/a\n./b:/b\n/cache", ports: "80, 53/udp 81:80 90-92" });
  assert.deepEqual(file.volumes, { data: {} });
  assert.deepEqual(file.services.app.ports, ["80:80", "53:53/udp", "81:80", "90-92:90-92"]);
});

test("a private registry gets Docker's form of a login", () => {
  const registries = (fields) => requests({ compose: "x", ...fields }).up.registries;
  assert.equal(registries({}), undefined);
  assert.deepEqual(registries({ registry: " nas:5000 ", user: "a", password: "ä:€" }), {
    "nas:5000": { auth: Buffer.from("a:ä:€").toString("base64"), insecure: false },
  });
  assert.throws(() => registries({ password: "secret" }), /has no host/);
});

test("mistakes are reported without the text of a variable", () => {
  assert.throws(() => requests({ image: "x" }), /“Compose file” is empty/);
  assert.throws(() => composeOf({ image: " " }), /“Image” is empty/);
  assert.throws(
    () => composeOf({ variables: "A=1\nsecret" }),
    /^Error: variable number 2 is not of the form KEY=VALUE$/,
  );
});

test("only Compose files and their variables are offered for editing", () => {
  const files = { "docker-compose.yml": "", "a.yml": "", "prod.env": "", "nginx.conf": "" };
  assert.deepEqual(editablePaths({ files }), ["docker-compose.yml", ".env"]);
  const named = { files, compose_files: ["a.yml", "left-out.yml"], env_files: ["prod.env"] };
  assert.deepEqual(editablePaths(named), ["a.yml", "prod.env"]);
});

test("only a real edit changes a file and the origin", () => {
  const up = { files: { "compose.yaml": "a\r\n", other: "b" }, origin: "laptop:/shop", profiles: ["x"] };
  assert.deepEqual(withEdits(up, { "compose.yaml": "a\n", ".env": "" }), up);
  const files = { ...up.files, ".env": "A=1" };
  assert.deepEqual(withEdits(up, { "compose.yaml": "a\n", ".env": "A=1" }), { ...up, files, origin: "the web panel" });
});

test("updates and rollbacks say what is at risk", () => {
  assert.equal(updateText(UPDATE, NOW), "3 h ago. It has failed, and was rolled back. Reason: web restarts.");
  assert.deepEqual(updateWarnings({ name: "a" }, {}), []);
  assert.match(updateWarnings({ name: "a", protected: true }, { outside: ["media"] }).join(), /a is protected.*media/);
  assert.match(rollbackText(UPDATE, ["media"], NOW), /Jan 2027, \d\d:\d\d, 3 h ago.*do not go back: media\.$/);
  assert.equal(whyNoRollback({ ...UPDATE, phase: "done" }), "");
  assert.match(whyNoRollback({ ...UPDATE, phase: "done", snapshot: undefined }), /no longer exists/);
  assert.match(whyNoRollback(UPDATE), /already/);
  assert.match(whyNoRollback(undefined), /not been updated/);
});

test("an app's problems explain its VM, unless that has worse ones", () => {
  const status = { state: "running", app: { state: "unhealthy", problems: ["web restarts", "db has failed"] } };
  assert.equal(vmReason({ status }), "Its app has a problem: web restarts; db has failed.");
  assert.match(vmReason({ node: "n1", status: { ...status, silent: {} } }), /^Its node n1 is silent/);
  assert.equal(vmReason({ status: { state: "running", app: { state: "healthy" } } }), "");
});

test("an emptied time ends scheduled updates, whatever the day", () => {
  const [{ split }] = settingFields([{ name: "update_at", choices: [], default: "" }], () => "", { isApp: true });
  assert.deepEqual([split.join(["04:00", "sun"]), split.join(["", "sun"])], ["sun 04:00", ""]);
});
