// The texts of the dialogs that delete VMs and restore snapshots.
import assert from "node:assert/strict";
import { test } from "node:test";
import { deletionText, snapshotRestoreText } from "../../src/logic/consequences.js";

const PROMISE = /offers to restore/;
const FULL = { name: "db", warning: "the pool is full" };

test("a deletion that cannot be undone says so first", () => {
  assert.match(deletionText([FULL], false), /^Deleting db cannot be undone\. The pool is full\./);
  assert.match(deletionText([{ name: "web" }, FULL], false), /^Deleting db cannot.*the other VMs are kept/);
});

test("an undelete is promised only if it is possible", () => {
  assert.match(deletionText([{ name: "db" }], false), PROMISE);
  assert.doesNotMatch(deletionText([{ name: "db" }], true), PROMISE);
  assert.doesNotMatch(deletionText([FULL], false), PROMISE);
  assert.doesNotMatch(deletionText([{ name: "db", hasFailed: true }], false), PROMISE);
});

test("a snapshot restore names the disks that it detaches", () => {
  const snapshot = { disks: [{}, { name: "data" }] };
  assert.match(
    snapshotRestoreText({ disks: { data: 1, logs: 1 } }, snapshot),
    /the disk logs\. It is detached and kept/,
  );
  assert.doesNotMatch(snapshotRestoreText({ disks: { data: 1 } }, snapshot), /detached/);
});
