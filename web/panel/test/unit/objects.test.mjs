// The form and the document of an object, for a kind that the panel has never seen.
import assert from "node:assert/strict";
import { test } from "node:test";
import { parse } from "yaml";
import { differenceOf, documentOf, formOf, labelOf, summaryOf } from "../../src/logic/objects.js";

const optional = (type, others) => ({ type: [type, "null"], ...others });
const named = (name, description) => ({ oneOf: [{ type: "null" }, { $ref: `#/$defs/${name}`, description }] });
const properties = {
  name: { type: "string" },
  count: optional("integer"),
  on: optional("boolean"),
  mode: named("Mode", "With `b`, more."),
  rate: named("Size"),
  labels: optional("object", { additionalProperties: { type: "string" } }),
  urls: optional("array", { items: { type: "string" } }),
  rules: optional("array", { items: { $ref: "#/$defs/Rule" } }),
  ca: optional("string"),
  data: named("Inline"),
  password: optional("string"),
};
const $defs = {
  Mode: { type: "string", enum: ["a", "b"], description: "A mode." },
  Size: { oneOf: [{ type: "string" }, { type: "integer" }] },
  Rule: { type: "object", properties: { group: { type: "string" } } },
  Inline: { oneOf: [{ type: "string" }, { type: "object" }] },
};
const KIND = {
  kind: "widget",
  keys: ["name"],
  secrets: ["password"],
  texts: ["ca"],
  fields: Object.keys(properties),
  schema: { properties, $defs, required: ["name"] },
};
const spec = {
  name: "no",
  count: 0,
  on: false,
  mode: "b",
  rate: 1024,
  labels: { team: "a, b=c" },
  urls: ["x", "y"],
  rules: [{ group: "ü\u2028" }],
  ca: " one\r\ntwo\r\n",
  data: { base64: "H4sI" },
};
const OBJECT = { name: "n1:no", spec, secrets: ["password"] };

function changes(object, typed = {}) {
  const form = formOf(KIND, object);
  const untouched = form.fields.map(({ name, value }) => [name, value]);
  return form.changes(new Map([...untouched, ...Object.entries(typed)]));
}

test("each type of the schema gets its input", () => {
  const { fields } = formOf(KIND);
  assert.equal(
    fields.map(({ kind = "text" }) => kind).join(" "),
    "text number select select text lines lines lines lines lines password",
  );
  assert.deepEqual(
    fields.filter(({ required }) => required).map(({ name }) => name),
    ["name"],
  );
  assert.equal(fields[3].hint, "With “b”, more.");
  assert.ok(!formOf(KIND, OBJECT).fields.some(({ name }) => name === "name"));
  assert.deepEqual(["client_id", "urls", "identity", "labels.vm_id"].map(labelOf), [
    "Client ID",
    "URLs",
    "Identity",
    "Labels.vm_id",
  ]);
});

test("an untouched form sends nothing", () => {
  assert.deepEqual(changes(OBJECT), {});
  assert.deepEqual(changes(undefined), {});
});

test("typed texts become values, and documents and secrets keep their spaces", () => {
  const typed = { name: " a ", count: "0", on: "false", labels: "a=b", urls: "x\n\n y", rules: '[{"group": "g"}]' };
  const exact = { data: "{ a: 1 }\n", password: " p " };
  assert.deepEqual(changes(undefined, { ...typed, ...exact }), {
    ...{ name: "a", count: 0, on: false, labels: { a: "b" }, urls: ["x", "y"], rules: [{ group: "g" }] },
    ...exact,
  });
  assert.deepEqual(changes(OBJECT, { data: "#cloud-config\n" }), { data: "#cloud-config\n" });
  assert.deepEqual(changes(OBJECT, { data: '{"base64": "AA=="}' }), { data: { base64: "AA==" } });
  assert.throws(() => changes(OBJECT, { rules: "[" }), /“Rules”: /);
});

test("an emptied field returns to its default, and a secret goes only on request", () => {
  assert.deepEqual(changes(OBJECT, { count: "", urls: " \n", password: "" }), { count: null, urls: null });
  assert.deepEqual(changes(OBJECT, { "password-remove": "yes" }), { password: "" });
  assert.throws(() => changes(OBJECT, { "password-remove": "yes", password: "p" }), /either/);
});

test("the list shows no long texts", () => {
  assert.deepEqual(Object.fromEntries(summaryOf(KIND, OBJECT)), {
    ...{ count: "0", on: "no", mode: "b", rate: "1024", labels: 'team="a, b=c"', urls: "x, y", rules: "1" },
    ...{ ca: "2 lines", data: "stored", password: "stored" },
  });
});

test("a difference has its fields, notes and losses", () => {
  const lines = differenceOf({ fields: [{ field: "count", new: "2" }], notes: ["it waits"], losses: ["it ends"] });
  assert.deepEqual(
    lines.map(([, { text }]) => text),
    ["not set → 2", "It waits.", "It ends."],
  );
});

test("a YAML parser reads the document as the object", () => {
  for (const data of [spec.data, "#cloud-config\npackages:\n  - git\n"]) {
    const document = documentOf(KIND, { ...OBJECT, spec: { ...spec, data } });
    assert.deepEqual(parse(document), {
      kind: "widget",
      ...spec,
      data,
      password: { env: "WAIFU_WIDGET_N1_NO_PASSWORD" },
    });
  }
});
