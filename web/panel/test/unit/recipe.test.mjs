// "Copy as command" and "copy as file". A real shell and a real YAML parser read the results.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { compareSync } from "bcryptjs";
import { parse, parseAllDocuments } from "yaml";
import { hashOf } from "../../src/logic/password.js";
import { asCommand, asFile } from "../../src/logic/recipe.js";
import { emptyDraft, requestOf } from "../../src/pages/create/draft.js";

const VM = { name: "web-1", template: "debian-13", cpus: 2, memory: "4G", start: true };
const TEXTS = [
  "plain",
  'it\'s $(echo run) `echo run` "q" \\ !! * ~ #',
  "yes",
  "007",
  "1e3",
  "- a: b",
  "",
  "ü\u2028\u007f",
];
const DOCUMENTS = [
  "#cloud-config\na: '$(echo run)'\n",
  "EOF\nEOF_\necho run\n",
  "no end",
  "  indented\n",
  "a\n\n\n",
  "a\r\nb\r\n",
  "a\n\n  b\n\t\n",
  "a\n---\nb\n",
];

/** The arguments, the content of the key file, and the standard input that a shell gives to waifuctl. */
function received(vm) {
  const standIn = `waifuctl() { for a; do case $a in /dev/fd/*) cat "$a" ;; *) printf %s "$a" ;; esac; printf '\\0'; done; cat; }`;
  return execFileSync("bash", ["--norc", "-c", `${standIn}\n${asCommand(vm)}`], { input: "", encoding: "utf8" }).split(
    "\0",
  );
}

test("the shell passes every text on unchanged", () => {
  for (const text of TEXTS) {
    const words = received({ ...VM, labels: { note: text }, ssh_keys: [text, "second"] });
    assert.deepEqual(words.slice(-5), ["--label", `note=${text}`, "--ssh-key", `${text}\nsecond\n`, ""]);
  }
});

test("a value with a dash is not an option", () => {
  assert.deepEqual(received({ ...VM, name: "--help" }).slice(0, 2), ["create", "-n=--help"]);
});

test("an expiry is an option, and only a comment in a file", () => {
  const vm = { ...VM, outside: "none", expires: requestOf({ ...emptyDraft(), expires: " 2h" }, 0, []).expires };
  assert.deepEqual(received(vm).slice(9, -1), ["--outside", "none", "--expires", "2h"]);
  const { outside, expires } = parse(asFile(vm));
  assert.deepEqual([outside, expires], ["none", "2h"]);
});

test("forwarded ports become options, and documents of their own", () => {
  const { forwards } = requestOf({ ...emptyDraft(), forwards: "8080:80, 53/udp" }, 0, []);
  assert.deepEqual(received({ ...VM, forwards }).slice(9, -1), ["--forward", "8080:80", "--forward", "53/udp"]);
  const [vm, ...others] = parseAllDocuments(asFile({ ...VM, forwards })).map((document) => document.toJS());
  assert.equal(vm.forwards, undefined);
  assert.deepEqual(
    others,
    forwards.map((ports) => ({ kind: "forward", vm: "web-1", ports })),
  );
});

test("Secure Boot, VLANs and devices have the spellings of the command line", () => {
  const hardware = { firmware: "uefi", secure_boot: true, devices: "gpu", bridges: ["a", "b"], vlans: "none,20+30" };
  assert.equal(
    received({ ...VM, ...hardware })
      .slice(9)
      .join(" "),
    "--bridge a --bridge b:20+30 --firmware secure --device gpu ",
  );
});

test("a cloud-config cannot end its here-document", () => {
  for (const text of DOCUMENTS)
    assert.equal(received({ ...VM, user_data: text }).pop(), text.endsWith("\n") ? text : `${text}\n`);
});

test("the file is read back as the request", () => {
  for (const [index, user_data] of DOCUMENTS.entries()) {
    const { start, ...fields } = {
      ...VM,
      labels: { [TEXTS[index]]: TEXTS[index] },
      ssh_keys: [TEXTS[index]],
      user_data,
    };
    for (const version of ["1.1", "1.2"]) {
      assert.deepEqual(parse(asFile({ ...fields, start: !start }), { version }), {
        kind: "vm",
        ...fields,
        running: false,
      });
    }
  }
});

test("a size too small for the template is left out", () => {
  const draft = { ...emptyDraft(), size: "medium" };
  assert.equal(requestOf(draft, 2 ** 30, []).disk, "20G");
  assert.equal(requestOf(draft, 40 * 2 ** 30, []).disk, undefined);
});

test("an untouched form leaves everything to the cluster", () => {
  const request = requestOf({ ...emptyDraft(), template: "win11" }, 0, []);
  assert.equal(JSON.stringify(request), '{"template":"win11","start":true}');
  assert.equal(asCommand(request), "waifuctl create \\\n  -t win11");
});

test("what the cluster would switch on can be switched off", () => {
  const draft = { ...emptyDraft(), settings: { multiqueue: "" } };
  const request = requestOf(draft, 0, [{ name: "multiqueue", default: false }], { multiqueue: "yes" });
  assert.match(asCommand(request), /--multiqueue no$/);
});

test("only changed settings become part of the request", () => {
  const settings = [
    { name: "turbo", default: false, choices: [] },
    { name: "colour", default: "red", choices: ["red", "blue"] },
  ];
  const { turbo, colour } = requestOf({ ...emptyDraft(), settings: { turbo: "yes", colour: "red" } }, 0, settings);
  assert.deepEqual([turbo, colour], [true, undefined]);
});

test("only the hash of a password joins the user's cloud-config", async () => {
  const hash = await hashOf("pässword");
  assert.ok(hash.startsWith("$2y$") && compareSync("pässword", hash));
  const draft = { ...emptyDraft(), password: "pässword", hash, text: "#cloud-config\npackages: [git]" };
  assert.deepEqual(parse(requestOf(draft, 0, []).user_data), {
    packages: ["git"],
    password: hash,
    chpasswd: { expire: false },
  });
  assert.throws(() => requestOf({ ...draft, text: "#!/bin/sh\n" }, 0, []), /cannot be added/);
  assert.throws(() => requestOf({ ...draft, text: "#cloud-config\nusers:\n- name: bob" }, 0, []), /add default/);
  assert.ok(requestOf({ ...draft, text: "#cloud-config\nusers:\n- name: bob\n- default" }, 0, []));
});

test("a private key never becomes part of a request", () => {
  assert.throws(() => requestOf({ ...emptyDraft(), keys: "-----BEGIN OPENSSH PRIVATE KEY-----" }, 0), /private key/);
});

test("a command has no option that waifuctl create lacks", () => {
  for (const setting of [{ machine: "pc-q35-7.2" }, { passive: true }, { max_loss: "5m" }]) {
    assert.throws(() => asCommand({ ...VM, ...setting }), /only a file can set/);
    assert.deepEqual(parse(asFile({ ...VM, ...setting })), { ...parse(asFile(VM)), ...setting });
  }
});
