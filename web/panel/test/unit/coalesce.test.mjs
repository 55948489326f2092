// Joining requests for the same work.
import assert from "node:assert/strict";
import { test } from "node:test";
import { coalesce } from "../../src/store/coalesce.js";

test("requests during a run cause exactly one more", async () => {
  let runs = 0;
  const request = coalesce(async () => void runs++, 0);
  await Promise.all([request(), request(), request()]);
  assert.equal(runs, 2);
});

test("a failed run does not block later ones", async () => {
  let runs = 0;
  const request = coalesce(async () => assert.ok(runs++), 0);
  await assert.rejects(request());
  await request();
  assert.equal(runs, 2);
});
