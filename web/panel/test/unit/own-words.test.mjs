import assert from "node:assert/strict";
import { test } from "node:test";
import { inWordsOf } from "../../src/logic/own-words.js";

const FIELDS = [
  { name: "ports", label: "Ports" },
  { name: "at", label: "Floating address" },
  { name: "ca", label: "CA", option: "provider-ca" },
];

test("an error names the label of its field", () => {
  const errors = [{ field: "add[0].ports", message: "no port" }];
  const shown = inWordsOf({ code: "", detail: "add[0].ports: no port", errors }, FIELDS);
  assert.deepEqual([shown.detail, shown.errors?.[0].field], ["“Ports”: no port", "ports"]);
});

test("a remedy names fields, and no option that the form lacks", () => {
  for (const [remedy, shown = remedy] of [
    ["take a floating address with --at", "take a floating address with the field “Floating address”"],
    ["take another port, or add --replace; it is in use", "take another port; it is in use"],
    ["give it with waifuctl sso set --provider-ca FILE", "give it with the field “CA”"],
    ["waifuctl sso set --at 10.0.0.1", "enter 10.0.0.1 in the field “Floating address”"],
    ["waifuctl net forward add --at 10.0.0.1"],
    ["add --replace"],
  ])
    assert.equal(inWordsOf({ code: "", detail: "", remedy }, FIELDS, "waifuctl sso set").remedy, shown);
});
