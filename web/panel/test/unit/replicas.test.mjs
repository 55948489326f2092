// The texts for replicas, failovers and their events.
import assert from "node:assert/strict";
import { test } from "node:test";
import { failoverText } from "../../src/logic/consequences.js";
import { interval, protectionText, replicaText } from "../../src/logic/replicas.js";
import { hasAllDisksShared } from "../../src/logic/shared-pools.js";

const time = (seconds) => new Date(seconds * 1000).toISOString();

test("intervals are not rounded", () => {
  assert.deepEqual([10, 90, 300, 5400, 86_400].map(interval), ["10 s", "90 s", "5 min", "90 min", "24 h"]);
});

test("a replica is stale only after its deadline", () => {
  const state = (replica, now) => replicaText({ node: "n2", every: 60, ...replica }, now)[1];
  const copy = { at: time(0), stale_at: time(180) };
  assert.deepEqual(state(copy, 180_000), { text: "3 min old", class: "" });
  assert.deepEqual(state(copy, 180_001), { text: "stale, 3 min old", class: "caution" });
  assert.deepEqual(state({}, 0), { text: "no complete copy", class: "caution" });
});

test("a VM without a lease says since when and why", () => {
  const text = (fields) => protectionText({ since: time(0), max_loss: 200, ...fields }, 300_000).text;
  assert.equal(text({ protected: true }), "Ready to fail over; that loses at most 200 s.");
  assert.equal(text({ protected: false, why: "it is moving" }), "Not ready to fail over for 5 min: it is moving.");
});

test("a plan says how much is lost", () => {
  const plan = { from: "n1", to: "n2", owner_answers: false, at: time(0), undone: ["disk a comes back"] };
  const text = (fields) => failoverText({ ...plan, ...fields }, 600_000);
  assert.match(text({}), /of 10 min ago. Lost: the writes since then. Undone: disk a comes back.$/);
  assert.match(text({ silent_since: time(40) }), /the writes of the 40 s until n1 fell silent, and any since/);
  assert.doesNotMatch(text({ owner_answers: true }), /Lost|Undone/);
});

test("a plan on Ceph loses only a running guest's memory", () => {
  const text = (fields) => failoverText({ from: "n1", to: "n2", undone: [], on_ceph: true, ...fields }, 0);
  assert.equal(text({}), "Goes to n2. No completed write is lost: its disks are in a shared pool.");
  assert.match(text({ still_runs: true }), /still reaches its pool.*Lost: what is in that guest's memory/);
  assert.match(text({ still_runs: true, owner_answers: true }), /Nothing is lost: n1 answers/);
});

test("a VM is on Ceph only with all its disks", () => {
  const nodes = [
    {
      name: "n1",
      pools: [
        { name: "default", kind: "dir" },
        { name: "big", kind: "rbd" },
      ],
    },
    { name: "n2", pools: [{ name: "big", kind: "zfs" }] },
  ];
  const isOn = (fields) => hasAllDisksShared({ node: "n1", pool: "big", ...fields }, nodes);
  assert.ok(isOn({}));
  assert.ok(isOn({ disk_pools: { a: "big" } }));
  for (const fields of [{ pool: undefined }, { disk_pools: { a: "default" } }, { node: "n2" }, { node: "gone" }])
    assert.equal(isOn(fields), false, JSON.stringify(fields));
});
