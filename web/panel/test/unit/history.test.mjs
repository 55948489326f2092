// Events as sentences.
import assert from "node:assert/strict";
import { test } from "node:test";
import { effectText } from "../../src/logic/history.js";

test("the node's words follow the subject", () => {
  const sentence = (subject, changes) =>
    effectText({ subject, kind: "created", changes, text: "was created" })
      .map((piece) => piece.text ?? piece)
      .join("");
  assert.equal(sentence({ kind: "vm", name: "web" }), "web was created");
  assert.equal(sentence({ kind: "node", name: "a" }), "The node a was created");
  assert.equal(sentence({ kind: "token", id: "1" }, [{ field: "kind", new: "join" }]), "A join token was created");
});

test("a revocation names its token", () => {
  const name = (changes) => effectText({ subject: { kind: "token", id: "1" }, kind: "deleted", changes })[1].text;
  assert.deepEqual([name([{ field: "description", old: "team a2" }]), name([])], ["team a2", "1"]);
});
