// Filtering, ordering and describing VMs.
import assert from "node:assert/strict";
import { test } from "node:test";
import { filterTerm } from "../../src/logic/addresses.js";
import { completeVm } from "../../src/logic/defaults.js";
import { filterVms, withStatus } from "../../src/logic/filter.js";
import { findings } from "../../src/logic/findings.js";
import { keepOrder, rowWindow, sortVms } from "../../src/logic/order.js";
import { quorumText, vmReason, vmState } from "../../src/logic/states.js";

const vm = (name, fields) =>
  completeVm({ id: name, name, node: "n1", desired: "running", status: { state: "running" }, ...fields });
const VMS = [
  vm("web-10", { ip: "10.77.1.10", labels: { env: "prod", team: "a, b" } }),
  vm("web-2", {
    ip: "10.77.2.2",
    node: "n2",
    status: { state: "running", silent: {} },
    labels: { note: 'say "hi" \\' },
  }),
  vm("db", { status: { state: "failed", last_error: { message: "the pool is full" } }, template: { name: "debian" } }),
];
const names = (vms) => vms.map(({ name }) => name).join(" ");
const matching = (text) => names(filterVms(VMS, text).vms);

test("a VM must match every term of the filter", () => {
  const expected = {
    "": "web-10 web-2 db",
    eb: "web-10 web-2",
    "w*-*0": "web-10",
    "eb*": "",
    "db*b": "",
    "web node=n2": "web-2",
    "status=running": "web-10",
    "status=unknown": "web-2",
    "template=debian": "db",
    'label.env=prod,team="a, b"': "web-10",
    "10.77.2": "web-2",
    'env=prod,team="a, b"': "web-10",
    WEB: "web-10 web-2",
  };
  for (const [text, wanted] of Object.entries(expected)) assert.equal(matching(text), wanted, text);
});

test("mistakes in a filter are explained", () => {
  assert.match(filterVms(VMS, "status=up").mistake, /not a status/);
  assert.match(filterVms(VMS, 'label.a="b').mistake, /is missing/);
});

test("a written term matches the value it was made from", () => {
  assert.equal(matching(filterTerm("label.note", VMS[1].labels.note)), "web-2");
  assert.equal(withStatus("status=failed web", "running"), "web status=running");
});

test("failed VMs come first, and numbers sort as numbers", () => {
  assert.equal(names(sortVms(VMS, "name")), "db web-2 web-10");
  assert.equal(names(sortVms(VMS, "-name")), "db web-10 web-2");
  assert.equal(names(sortVms(VMS, "constructor")), "db web-2 web-10");
});

test("rows keep their order, and new ones go last", () => {
  assert.equal(names(keepOrder([vm("a"), VMS[2], VMS[0]], VMS)), "web-10 db a");
});

test("the window and its spacers cover the whole list", () => {
  assert.deepEqual(rowWindow([10, 20, 10, 10, 10], 15, 40), { first: 1, end: 3, above: 10, below: 20 });
  assert.deepEqual(rowWindow([10, 10], -50, 5), { first: 0, end: 1, above: 0, below: 10 });
});

test("a command shows before its owner reports", () => {
  assert.equal(vmState(vm("a", { status: { state: "stopped", pending: true } })).text, "Starting");
  assert.equal(vmState(vm("a", { phase: "deleting" })).text, "Deleting");
});

test("silent owners and unknown states are shown as such", () => {
  assert.equal(vmState(VMS[1]).text, "Unknown");
  assert.match(vmReason(VMS[1]), /n2 is silent.*running/);
  assert.equal(vmState(vm("a", { status: { state: "live_migrating" } })).text, "Live migrating");
});

test("the quorum says how many voters may still fail", () => {
  const nodes = (...alive) => [
    ...alive.map((is) => ({ role: "voter", alive: Boolean(is) })),
    { role: "learner", alive: true },
  ];
  assert.match(quorumText(nodes(1, 1, 1), true), /^3 of 3 .* if 1 of them fails/);
  assert.match(quorumText(nodes(1, 1, 0), true), /If one more fails/);
  assert.match(quorumText(nodes(1, 0, 0), false), /^1 of 3 .* need 2/);
});

test("findings are merged across nodes, failures first", () => {
  const checks = [
    { check: "kvm", verdict: "warning", seen: "no KVM" },
    { check: "dns", verdict: "well", seen: "fine" },
  ];
  const advice = [{ code: "two_nodes", message: "there are two nodes; add a third" }];
  const found = findings(
    VMS,
    { advice },
    ["n1", "n2"].map((node) => ({ node, findings: checks })),
  );
  assert.deepEqual(
    found.map(({ level, text }) => `${level} ${text}`),
    ["bad The pool is full.", "warn Add a third.", "warn "],
  );
  assert.equal(found[2].title.map((part) => part.text ?? part).join(""), "n1, n2: no KVM");
});
