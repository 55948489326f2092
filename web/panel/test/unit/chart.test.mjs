// The geometry of the usage charts.
import assert from "node:assert/strict";
import { test } from "node:test";
import { paths, scaleTop } from "../../src/logic/chart.js";

test("a pause in the samples interrupts the line", () => {
  const points = [
    [-9, 1],
    [0, 0],
    [10, 50],
    [100, 999],
  ].map(([at, value]) => ({ at, value }));
  assert.equal(paths(points, { from: 0, to: 100, top: 100, gap: 25 }).line, "M0.0 56.0L24.0 28.0h0M240.0 0.0h0");
});

test("the scale ends at a power of two", () => {
  assert.deepEqual([[], [1025], [3, 5e6]].map(scaleTop), [1024, 2048, 2 ** 23]);
});
