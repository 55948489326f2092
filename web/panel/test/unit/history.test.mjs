// Events as sentences.
import assert from "node:assert/strict";
import { test } from "node:test";
import { effectText } from "../../src/logic/history.js";

const DIGEST = "9f3c21ab".repeat(8);

/** Each field has its new value, or the old and the new one. */
function sentence(kind, fields, subject = { kind: "vm", name: "web" }) {
  const changes = Object.entries(fields).map(([field, value]) =>
    Array.isArray(value) ? { field, old: value[0], new: value[1] } : { field, new: value },
  );
  return effectText({ subject, kind, changes })
    .map((piece) => piece.text ?? piece)
    .join("");
}

test("events read as a user would write them", () => {
  const cases = [
    ["created", { image: `debian@${DIGEST}`, disk_life: "1", cpus: "2" }, "web was created from debian"],
    ["changed", { disk_life: ["1", "2"], instance: "3" }, "web was recreated from its template"],
    ["changed", { desired: ["running", "stopped"], grace: "60" }, "web was asked to stop"],
    ["changed", { cpus: ["2", "4"], generation: "7" }, "web had its number of CPUs changed from 2 to 4"],
    ["changed", { user_data: `blake3:${DIGEST} 90 bytes` }, "web had its cloud-config changed"],
    ["changed", { "labels.env": ["prod", undefined] }, "web lost the label env"],
    ["changed", { migration: "switched", node: ["a", "b"] }, "web moved from a to b"],
    ["changed", { forward: "8080:80/tcp" }, "web got the forward 8080:80/tcp"],
    ["changed", { forward: ["53/udp", undefined] }, "web lost the forward 53/udp"],
    ["changed", { some_new_field: "x" }, "web had its some new field changed to x"],
  ];
  for (const [kind, fields, wanted] of cases) assert.equal(sentence(kind, fields), wanted);
  assert.equal(
    sentence("changed", { mesh: "AAAA=" }, { kind: "node", name: "a" }),
    "The node a joined the guests' network",
  );
});
