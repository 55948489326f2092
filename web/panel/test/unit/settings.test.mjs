// The controls of a VM's settings, for the list that the node gives.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { settingFields, settingText } from "../../src/logic/setting-fields.js";
import { CLOCK_TIME, listOf, macsOn, several, sizeIn, vlansOn } from "../../src/logic/splits.js";

const SETTINGS = JSON.parse(readFileSync(new URL("../vm-settings.json", import.meta.url)));

test("every setting has a control that is more than an empty line", () => {
  const offer = { nodes: [], hosts: [], vms: [], bridges: ["br0"], labels: [], isApp: true };
  const fields = settingFields(SETTINGS, (setting) => settingText(setting.default), offer);
  const real = fields.filter(({ kind, split, options }) => kind !== "text" || split || options?.length);
  assert.deepEqual(real.map(({ name }) => name).sort(), SETTINGS.map(({ name }) => name).sort());
});

test("a text comes back from its inputs", () => {
  const cases = [
    [sizeIn("G"), ["", "512M", "1.5T", "1000001"]],
    [listOf(["disk", "cd"]), ["", "cd,disk", "gone"]],
    [several(""), ["", "team=web,app=db"]],
    [vlansOn(["a", "b"]), ["", "none,20", "20+30-39+50,+7"]],
    [macsOn(["a", "b"]), ["", "auto,02:00:00:00:00:02"]],
    [CLOCK_TIME, ["", "03:00", "mon,wed 22:30"]],
  ];
  for (const [split, texts] of cases) for (const text of texts) assert.equal(split.join(split.values(text)), text);
});

test("a number gets the chosen unit, unless it has its own", () => {
  assert.deepEqual(
    ["32", "+1", "640M"].map((typed) => sizeIn("G").join([typed, "G"])),
    ["32G", "+1G", "640M"],
  );
});
