// The texts for replicas, failovers and their events.
import assert from "node:assert/strict";
import { test } from "node:test";
import { hasAllDisksOnCeph } from "../../src/logic/ceph.js";
import { failoverText } from "../../src/logic/consequences.js";
import { effectText } from "../../src/logic/history.js";
import { interval, replicaText } from "../../src/logic/replicas.js";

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

test("a plan says how much is lost", () => {
  const plan = { from: "n1", to: "n2", owner_answers: false, at: time(0), undone: ["disk a comes back"] };
  const text = (fields) => failoverText({ ...plan, ...fields }, 600_000);
  assert.match(text({}), /of 10 min ago. Lost: the writes since then. Undone: disk a comes back.$/);
  assert.match(text({ silent_since: time(40) }), /the writes of the 40 s until n1 fell silent, and any since/);
  assert.doesNotMatch(text({ owner_answers: true }), /Lost|Undone/);
});

test("events of replicas are sentences", () => {
  const text = (...changes) => effectText({ subject: { kind: "vm", name: "db" }, kind: "changed", changes })[2];
  assert.equal(text({ field: "replica", new: "on n2 every 60 s" }), " was set to be replicated on n2 every 60 s");
  assert.equal(text({ field: "replica", old: "on n2" }, { field: "ended", new: "7" }), " no longer has a replica");
  assert.equal(
    text({ field: "node", old: "n1", new: "n2" }, { field: "failover", new: "40 s back" }),
    " failed over from n1 to n2, 40 s back",
  );
});

test("a plan on Ceph loses only a running guest's memory", () => {
  const text = (fields) => failoverText({ from: "n1", to: "n2", undone: [], on_ceph: true, ...fields }, 0);
  assert.equal(text({}), "Goes to n2. No completed write is lost: its disks are on Ceph.");
  assert.match(text({ still_runs: true }), /still reaches Ceph.*Lost: what is in that guest's memory/);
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
  const isOn = (fields) => hasAllDisksOnCeph({ node: "n1", pool: "big", ...fields }, nodes);
  assert.ok(isOn({}));
  assert.ok(isOn({ disk_pools: { a: "big" } }));
  for (const fields of [{ pool: undefined }, { disk_pools: { a: "default" } }, { node: "n2" }, { node: "gone" }])
    assert.equal(isOn(fields), false, JSON.stringify(fields));
});
