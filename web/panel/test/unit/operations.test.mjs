// Every operation of the API is called by the panel, or listed here with the reason why not.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

/** Operations by the reason why the panel does not call them. */
const NOT_CALLED = {
  "for monitoring and editors": [
    "GET /healthz",
    "GET /readyz",
    "GET /metrics",
    "GET /prometheus/targets",
    "GET /schema/apply.json",
  ],
  "the lists already contain each entry": ["GET /backups/{id}", "GET /net/peers/{name}", "GET /tasks/{id}"],
  "a browser cannot convert disks, so it uses /imports/uploads": ["POST /imports", "POST /imports/preview"],
  "nodes ask each other this before they add a forward": ["GET /net/obstacle"],
  "nodes ask each other this before they change a pool": ["POST /nodes/{name}/pools/{pool}/trial"],
  "the plans and the cluster's advice already say this": ["GET /cluster/reboot", "GET /nodes/{name}/power"],
  "the side of waifuctl in a login that the panel approves": ["POST /sign-in/codes", "POST /sign-in/codes/poll"],
  "a browser has no SSH client; it has the console": ["POST /vms/{name}/shell"],
  "the panel downloads files from backups; waifuctl puts them back": ["POST /vms/{name}/restore-files"],
  "adding the entry reports the same mistakes": ["GET /catalog/{name}/check"],
  "the panel shows the progress of each VM, so it sends their requests one by one": ["POST /batch"],
  "/objects does the same": [
    "GET /cluster/cloud-init",
    "PUT /cluster/cloud-init",
    "PATCH /cluster/settings",
    "PATCH /nodes/{name}/settings",
    "GET /notify",
    "PUT /notify",
  ],
  "they change the certificates that the panel itself depends on": [
    "POST /cluster/https-ca",
    "POST /cluster/https-ca/retire",
    "POST /cluster/node-ca",
  ],
  "steps of an upgrade or a recovery, whose other steps need a node's shell": [
    "POST /cluster/upgrade",
    "POST /cluster/backup",
    "POST /cluster/find",
    "GET /unrecorded",
    "POST /vms/{name}/adopt",
  ],
};

/** Operations whose path the panel puts together from parts, by the text in its source that does so. */
const ASSEMBLED = {
  "{verb}": ["start", "stop", "reboot", "pause", "resume"].map((verb) => `POST /vms/{name}/${verb}`),
  "{label.toLowerCase()}": ["POST /nodes/{name}/cordon", "POST /nodes/{name}/uncordon"],
  "{endpoint}`": ["GET /vms/{name}/console", "GET /vms/{name}/vnc"],
  "{kind}$": ["GET /backups/{id}/directory", "GET /backups/{id}/file"],
  "const pathOf = (name) => `/backup-targets/": [
    "PUT /backup-targets/{name}",
    "DELETE /backup-targets/{name}",
    "GET /backup-targets/{name}/sheet",
    "POST /backup-targets/{name}/confirm",
  ],
  "=> `/objects/": ["PUT /objects/{kind}/{name}", "DELETE /objects/{kind}/{name}"],
  'saveSchedule("/backup-schedules"': ["PUT /backup-schedules", "POST /backup-schedules/now"],
  '@param {"/snapshot-schedules"': ["PUT /snapshot-schedules", "POST /snapshot-schedules/now"],
  "send(method, `/vms/": ["PUT /vms/{name}/replica", "DELETE /vms/{name}/replica"],
  'request("/session", { method: "DELETE" })': ["DELETE /session"],
  "}/export$": ["GET /vms/{name}/export", "GET /disks/{node}/{file}/export"],
};

const read = (path) => readFileSync(new URL(path, import.meta.url), "utf8");
const shape = (operation) => operation.replace(/\$?\{[^}]*\}/g, "*");

/** The server's tests keep the reference equal to the OpenAPI document. */
const operations = [...read("../../../../node/docs/api-reference.md").matchAll(/^\| `([A-Z]+ \/\S*)`/gm)].map(
  ([, operation]) => operation,
);
const source = readdirSync(new URL("../../src", import.meta.url), { recursive: true })
  .filter((file) => file.endsWith(".js"))
  .map((file) => read(`../../src/${file}`))
  .join("\n");

/** A path after a method, or alone for GET. It ends where its query begins. */
const CALL = /(?:"(POST|PUT|PATCH|DELETE)",\s*)?["`](\/(?:[\w/.-]|(?<=\/)\$\{[^}]*\})+)/g;
const called = new Set([...source.matchAll(CALL)].map(([, method = "GET", path]) => shape(`${method} ${path}`)));

test("each operation that the panel does not call has a reason", () => {
  for (const text of Object.keys(ASSEMBLED)) assert.ok(source.includes(text), text);
  const listed = [...Object.values(NOT_CALLED), ...Object.values(ASSEMBLED)].flat();
  assert.deepEqual(listed.sort(), operations.filter((operation) => !called.has(shape(operation))).sort());
});
