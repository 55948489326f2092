// Sizes, times, sentences and logs as text.
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  age,
  duration,
  isCommand,
  localTimes,
  moment,
  sentence,
  size,
  sizeInput,
  sizeOf,
} from "../../src/logic/format.js";
import { plainText } from "../../src/logic/plain-text.js";

const GIB = 2 ** 30;

test("sizes have one binary unit", () => {
  assert.deepEqual([0, 0.5, 1023, 1024, 1.5 * GIB, 300.4 * GIB].map(size), [
    "0 B",
    "0.5 B",
    "1023 B",
    "1 KiB",
    "1.5 GiB",
    "300 GiB",
  ]);
  assert.equal(sizeOf(2.9 * GIB, 4 * GIB), "2.9 of 4 GiB");
  assert.equal(sizeOf(2 ** 20, 4 * GIB), "1 MiB of 4 GiB");
});

test("unknown values are a dash, never zero", () => {
  assert.deepEqual(
    [size(undefined), sizeOf(undefined, GIB), age(undefined, 0), moment("soon", 0)],
    ["–", "– of 1 GiB", "–", "–"],
  );
});

test("sizes in fields are exact", () => {
  assert.deepEqual([4 * GIB, 1.5 * GIB, 1025].map(sizeInput), ["4G", "1536M", "1025"]);
});

test("durations have one unit and are never negative", () => {
  assert.deepEqual(
    [-5, 59, 60, 47 * 3600, 48 * 3600].map((seconds) => duration(seconds * 1000)),
    ["0 s", "59 s", "1 min", "47 h", "2 d"],
  );
});

test("times are local, with a date unless they are today", () => {
  const now = new Date(2026, 5, 10, 18).getTime();
  const at = (...parts) => new Date(...parts).toISOString();
  assert.equal(localTimes(`since ${at(2026, 5, 10, 9, 5)}; x`, now), "since 09:05; x");
  assert.equal(moment(at(2026, 5, 2), now), "2 Jun");
  assert.equal(moment(at(2025, 5, 2), now), "2 Jun 2025");
});

test("sentences keep the case of names and commands", () => {
  assert.deepEqual(["the pool is full", "n1 is silent.", "waifuctl doctor helps"].map(sentence), [
    "The pool is full.",
    "n1 is silent.",
    "waifuctl doctor helps.",
  ]);
});

test("only a command alone is offered for copying", () => {
  assert.ok(isCommand("waifuctl node remove n3"));
  assert.ok(!isCommand("waifuctl node remove n3 --force, which gives up 2 VMs"));
  assert.ok(!isCommand("switch n3 on"));
});

test("logs lose their control sequences", () => {
  assert.equal(plainText("\x1bc[ \x1b[0;32mOK\x1b[0m ]\r\n\x1b]0;title\x07a\tb\x00"), "[ OK ]\na\tb");
});
