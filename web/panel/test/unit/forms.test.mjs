// Labels, the server's notes, rights and addresses.
import assert from "node:assert/strict";
import { test } from "node:test";
import { onNode, pageAfterSignIn } from "../../src/logic/addresses.js";
import { labelPatch } from "../../src/logic/labels.js";
import { userDataNotes } from "../../src/logic/notes.js";
import { missingRight } from "../../src/logic/rights.js";

test("labels are parsed, and a patch names only changes", () => {
  assert.deepEqual(labelPatch({ a: "1", b: "2", constructor: "3" }, { a: "1", b: "4" }), { b: "4", constructor: null });
});

test("notes have their line and their correction", () => {
  const warnings = [
    "user_data: line 7: cloud-init does not know the key `run_cmd`; did you mean `runcmd`?",
    "ssh_keys: key 1 is odd",
  ];
  const problem = {
    errors: [
      { field: "user_data", message: "line 2, column 9: it is not YAML" },
      { field: "name", message: "taken" },
    ],
  };
  const notes = userDataNotes(warnings, problem).map(({ line, isError, fix }) => [line, isError, fix]);
  assert.deepEqual(notes, [
    [2, true, undefined],
    [7, false, { from: "run_cmd", to: "runcmd" }],
  ]);
});

test("rights follow the role and the scope", () => {
  const allowed = (session) => ["vm", "operator", "admin"].filter((need) => !missingRight(session, need)).join(" ");
  assert.equal(allowed({ role: "admin" }), "vm operator admin");
  assert.equal(allowed({ role: "operator", scope: {} }), "vm operator");
  assert.equal(allowed({ role: "operator", scope: { team: "web" } }), "vm");
  assert.equal(allowed({ role: "viewer" }), "");
  assert.equal(allowed(undefined), "");
});

test("signing in leads only to pages of the panel", () => {
  for (const page of ["/vms/web-1/console", "/vms?q=node%3Dn1", "/templates/alpine-3.23"])
    assert.equal(pageAfterSignIn(page), page);
  const foreign = [
    "https://a.example",
    "//a.example",
    "/\\a.example",
    "/\t/a.example",
    "/vms/..//a.example",
    "javascript:1",
    "/sign-in",
    "/api/v1/vms",
    undefined,
  ];
  for (const next of foreign) assert.equal(pageAfterSignIn(next), "/", next);
});

test("links to nodes are made only from addresses", () => {
  assert.equal(onNode({ panel: "https://[2001:db8::1]:7443" }, "/vms"), "https://[2001:db8::1]:7443/vms");
  assert.equal(onNode({ panel: "https://n1.ts.net:8443" }, "/"), "https://n1.ts.net:8443/");
  assert.equal(onNode({ panel: "javascript:alert(1)//" }, "/"), undefined);
  assert.equal(onNode({ panel: "https://n1@a.example/" }, "/"), undefined);
});
