import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { labelsText, parseLabels, relabelling } from "../../src/logic/labels.js";

/** @type {[string, string | Record<string, string>][]} */
const examples = JSON.parse(
  readFileSync(new URL("../../../../consensus/model/src/labels/examples.json", import.meta.url), "utf8"),
);

test("labels are read as waifuctl reads them, and written back", () => {
  for (const [text, wanted] of examples) {
    if (typeof wanted === "string") assert.throws(() => parseLabels(text), new RegExp(wanted), text);
    else for (const one of [text, labelsText(wanted, ", ")]) assert.deepEqual(parseLabels(one), wanted, one);
  }
});

test("a label is removed by its key, or as it is shown", () => {
  const before = { tier: "front", env: "prod" };
  assert.deepEqual(relabelling("", "tier, zone")(before), { env: "prod" });
  assert.deepEqual(relabelling("a=1", "tier=front")(before), { env: "prod", a: "1" });
  assert.deepEqual(relabelling("", "tier=back")(before), before);
  assert.throws(() => relabelling("", "tier:"), /not a label key/);
  assert.throws(() => relabelling(" ", ""), /enter a label/);
});
