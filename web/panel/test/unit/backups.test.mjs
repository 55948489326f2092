// The texts, findings and forms for backups.
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  copyName,
  restoreChoices,
  restoreQuery,
  scheduleFor,
  targetKind,
  targetRequest,
} from "../../src/logic/backup-forms.js";
import { covers, deadNodes, lastResult, lostOn, madeAt, proofText } from "../../src/logic/backups.js";
import { backupFindings, coverageSummary } from "../../src/logic/coverage.js";

const NOW = new Date(2026, 2, 10, 12).getTime();
const daysAgo = (days) => new Date(NOW - days * 86_400_000).toISOString();
const plain = (cell) => (Array.isArray(cell) ? cell.map(plain).join("") : (cell.text ?? cell));
const vmsOf = (statuses) => statuses.flatMap(({ vm }) => (vm ? [{ name: vm }] : []));
const many = (state, number) => Array.from({ length: number }, (_, index) => ({ vm: `${state}-${index}`, state }));

test("many VMs with the same trouble are one finding", () => {
  const statuses = [{ state: "overdue", failure: "it is full" }, ...many("overdue", 7), ...many("none", 3)];
  const found = backupFindings([...statuses, { vm: "gone", state: "overdue" }], vmsOf(statuses));
  assert.deepEqual(
    found.map(({ level, title }) => `${level}: ${plain(title)}`),
    [
      "bad: The last backup failed for the cluster's state",
      "warn: A backup is overdue for overdue-0, overdue-1, overdue-2, overdue-3, overdue-4 and 2 more",
    ],
  );
  assert.equal(found[0].text, "It is full.");
});

test("a missing target and left-out devices are no failed backups", () => {
  const unreachable = "n1 cannot use the target nas";
  const statuses = [
    { state: "unproven", unreachable },
    { vm: "db", state: "unproven", unreachable },
    { vm: "plex", state: "partial", newest: {}, left_out: ["media"] },
  ];
  const titles = backupFindings(statuses, vmsOf(statuses)).map(({ title }) => plain(title));
  assert.deepEqual(titles, [unreachable, "Backups leave out devices of plex"]);
  assert.deepEqual(
    statuses.map((status) => lastResult(status).text),
    ["Target unreachable", "Target unreachable", "Partial"],
  );
});

test("the summary is one hint without a target", () => {
  const statuses = [{ state: "none" }, ...many("none", 2), ...many("unproven", 1), ...many("ok", 1)];
  const summary = (targets) => coverageSummary(statuses, targets, vmsOf(statuses)).map(plain);
  assert.deepEqual(summary([]), ["Nothing is backed up. Set up backups"]);
  assert.deepEqual(summary(undefined), ["2 of 4 VMs have a recent backup.", "Without any backup: none-0, none-1."]);
  assert.deepEqual(coverageSummary([], [], []), []);
});

test("only lost VMs with a backup on dead nodes are offered", () => {
  const lost = (vm, node) => ({ vm, node, lost: "why", newest: {} });
  const statuses = [
    lost("a", "silent"),
    { ...lost("b", "silent"), newest: undefined },
    { ...lost("c", "silent"), lost: undefined },
    lost("d", "alive"),
    lost("e", "removed"),
    { ...lost("f", "empty"), newest: undefined },
  ];
  assert.deepEqual(lostOn(statuses, "silent"), [statuses[0]]);
  const nodes = [
    { name: "silent", alive: false },
    { name: "alive", alive: true },
  ];
  assert.deepEqual(deadNodes(statuses, nodes), [
    { name: "silent", vms: 1 },
    { name: "removed", vms: 1 },
  ]);
});

test("results, proofs and times are shown in words", () => {
  assert.equal(lastResult({ state: "ok", failure: "why" }).text, "Failed");
  assert.equal(lastResult({ state: "cold_storage" }).text, "Cold storage");
  assert.equal(proofText({}, NOW), "Never");
  assert.equal(proofText({ verified_at: daysAgo(3) }, NOW), "Verified 3 d ago");
  assert.equal(proofText({ verified_at: daysAgo(3), booted_at: daysAgo(3) }, NOW), "Booted 3 d ago");
  assert.equal(proofText({ verified_at: daysAgo(3), booted_at: daysAgo(9) }, NOW), "Verified 3 d ago, booted 9 d ago");
  assert.equal(madeAt({ created_at: daysAgo(0) }, NOW), "today at 12:00");
  assert.equal(madeAt({ created_at: daysAgo(1) }, NOW), "9 Mar at 12:00");
});

test("a schedule covers a VM by name or by labels", () => {
  const vm = { name: "web", labels: { env: "prod" } };
  const schedules = [{ vm: "web" }, { labels: {} }, { labels: { env: "prod" } }];
  assert.ok(schedules.every((schedule) => covers(schedule, vm)));
  assert.ok(![{ vm: "db" }, { labels: { env: "test" } }, { cluster: true }].some((schedule) => covers(schedule, vm)));
});

test("labels that contradict the choice are refused", () => {
  assert.deepEqual(scheduleFor({ what: "all", labels: "" }), { labels: {} });
  assert.deepEqual(scheduleFor({ what: "cluster", labels: "" }), { cluster: true });
  assert.deepEqual(scheduleFor({ what: "labels", labels: "a=1\r\nb=2" }), { labels: { a: "1", b: "2" } });
  assert.throws(() => scheduleFor({ what: "labels", labels: "" }), /at least one label/);
  assert.throws(() => scheduleFor({ what: "all", labels: "a=1" }), /remove the labels/);
});

test("a URL gets restic's prefix once, and empty credentials are omitted", () => {
  const sent = (kind, location) => JSON.stringify(targetRequest(kind, { location, password: "", user: "", rate: "" }));
  assert.equal(sent("rest", "https://h/p"), `{"access":{"location":"rest:https://h/p","password":""}}`);
  assert.equal(sent("rest", "rest:https://h/p"), sent("rest", "https://h/p"));
  assert.deepEqual(["/s3:x", "s3:https://h", "rest:http://h"].map(targetKind), ["directory", "s3", "rest"]);
});

test("a backup of an earlier VM never replaces the present one", () => {
  const offered = (former, vms) => restoreChoices({ vm: "db", former }, vms).map(({ value }) => value);
  assert.deepEqual(offered(true, [{ name: "db" }]), ["beside"]);
  assert.deepEqual(offered(false, [{ name: "db" }]), ["beside", "over"]);
  assert.deepEqual(offered(true, []), ["again", "beside"]);
});

test("a restore is a copy or a replacement, never both", () => {
  const chosen = (how, to = "copy") => Object.entries(restoreQuery({ how, to })).filter(([, value]) => value);
  assert.deepEqual(chosen("beside"), [["to", "copy"]]);
  assert.deepEqual(chosen("over"), [["over", "true"]]);
  assert.deepEqual(chosen("again"), []);
  assert.throws(() => chosen("beside", ""), /needs a name/);
  assert.equal(copyName("a", [{ name: "a-restored" }]), "a-restored-2");
  assert.equal(copyName("a".repeat(63), []).length, 63);
});
