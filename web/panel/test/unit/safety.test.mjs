// The safety of VMs in words, its filter, and what a request may say about values that a rule has given.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { asInRequests, completeVm } from "../../src/logic/defaults.js";
import { asksForSafety, filterVms } from "../../src/logic/filter.js";
import { ownInterval, ownValue } from "../../src/logic/origins.js";
import { advice, lossText, startText, stateCounts, worstFirst } from "../../src/logic/safety.js";
import { emptyDraft, requestOf } from "../../src/pages/create/draft.js";

const SETTINGS = JSON.parse(readFileSync(new URL("../vm-settings.json", import.meta.url))).map(asInRequests);
const LINES = [
  { id: "a", state: "safe", survives_in: "ceph" },
  { id: "b", state: "safe", survives_in: "backup" },
  { id: "c", state: "none" },
  { id: "d", state: "healing", survives_in: "backup" },
  { id: "e", state: "short", survives_in: "replica" },
  { id: "f", state: "short" },
];
const ids = (all) => all.map(({ id }) => id).join("");
const vm = (fields, status) => completeVm({ id: "a", name: "a", ...fields, status });

test("the worst state comes first, and within it the greatest loss", () => {
  assert.equal(ids(worstFirst(LINES)), "fedcba");
  const counts = stateCounts(LINES.slice(3)).map(({ text, href }) => `${text} ${href}`);
  assert.deepEqual(counts, ["Short: 2 /vms?q=safety%3Dshort", "Healing: 1 /vms?q=safety%3Dhealing"]);
});

test("a line says what is lost and who starts the VM", () => {
  const text = (line) => `${lossText({ loses_since: "1970-01-01T00:00:00Z", ...line }, 40_000)}; ${startText(line)}`;
  assert.equal(text({}), "everything; nowhere");
  assert.equal(text({ survives_in: "backup" }), "40 s (backup); by backup restore");
  assert.equal(text({ survives_in: "backup", loses_quorum: true }), "40 s (backup); after waifud recover");
  assert.equal(text({ survives_in: "replica", starts_on: "n2" }), "40 s (replica); on n2, by failover");
  assert.equal(text({ survives_in: "ceph", starts_on: "n2", automatic: true }), "nothing (Ceph); on n2, by itself");
});

test("the command in an advice stands apart", () => {
  const texts = (line) => advice(line, 0).map(({ text }) => text);
  assert.deepEqual(texts({}), []);
  assert.deepEqual(texts({ why: "it is late", to_do: "add a node" }), ["It is late.", "To do: add a node"]);
  assert.deepEqual(texts({ to_do: "wait, or: waifuctl failover a" }), ["To do: wait, or: ", "waifuctl failover a"]);
});

test("the filter knows the safety, or says why not", () => {
  const vms = LINES.map(({ id }) => vm({ id, name: id, labels: { safety: id } }));
  assert.equal(ids(filterVms(vms, "safety=short", { lines: LINES }).vms), "ef");
  assert.equal(ids(filterVms(vms, "label.safety=b").vms), "b");
  assert.match(filterVms(vms, "safety=b", { lines: LINES }).mistake, /give safe, healing, short or none/);
  assert.match(filterVms(vms, "safety=safe").mistake, /not known yet/);
  assert.match(filterVms(vms, "safety=safe", { problem: { detail: "refused" } }).mistake, /not known: refused/);
  assert.deepEqual(["a safety=", "label.safety=b", "safety"].map(asksForSafety), [true, false, false]);
});

test("only what a person has set is a VM's own", () => {
  const settings = SETTINGS.filter(({ name }) => ["failover", "max_loss"].includes(name));
  const own = (one) => [...settings.map((setting) => ownValue(setting, one)), ownInterval(one)];
  const [values, replica] = [{ failover: "automatic", max_loss: "5m" }, { every: 60 }];
  const by_rule = ["replica_every", "failover", "max_loss"];
  assert.deepEqual(own(vm({ failover: "manual" })), ["default", "", undefined]);
  assert.deepEqual(own(vm(values, { replica })), ["automatic", "5m", 60]);
  assert.deepEqual(own(vm(values, { replica, origins: { by_rule } })), ["default", "", undefined]);
  assert.deepEqual(own(vm({}, { origins: { off: ["replica_every", "failover"] } })), ["manual", "", null]);
  assert.deepEqual(own(vm({}, { origins: { awaited_replica: 10 } })), ["default", "", 10]);
});

test("a new VM has a failover only if one was chosen", () => {
  const failover = (settings) => requestOf({ ...emptyDraft(), settings }, 0, SETTINGS).failover;
  const drafts = [{}, { failover: "default" }, { failover: "manual" }, { failover: "automatic" }];
  assert.deepEqual(drafts.map(failover), [undefined, undefined, "manual", "automatic"]);
});
