// The tokens that go back to another one.
import assert from "node:assert/strict";
import { test } from "node:test";
import { createdBy, kindText } from "../../src/logic/tokens.js";

const TOKENS = [
  { id: "a" },
  { id: "b", creators: ["a"] },
  { id: "c", creators: ["gone", "a"] },
  { id: "d", creators: ["b", "a"], session: true },
];

test("a revocation lists created tokens, except the own one", () => {
  const ids = (own) => createdBy(TOKENS, "a", own).map(({ id }) => id);
  assert.deepEqual([ids("a"), ids("b"), ids("d")], [["b", "c"], ["c"], ["c"]]);
});

test("sessions and the own token are marked", () => {
  assert.deepEqual(
    [kindText(TOKENS[0], "d"), kindText(TOKENS[3], "d")],
    ["Token", "Session by link or login, used here"],
  );
});
