// The rules that a form stands for, and a VM's access and expiry as text.
import assert from "node:assert/strict";
import { test } from "node:test";
import { expiryText } from "../../src/logic/expiry.js";
import { accessRows, accessText, allowRules, checkText, shortened } from "../../src/logic/firewall.js";

const FORM = { to: "app=db, env=prod", ports: "5432", from: "" };
const to = { app: "db", env: "prod" };
const networks = [{ network: "0.0.0.0/0", ports: ["all"] }];
const OPEN = { closed: false, outside: "all", rules: [], vms: [], shut_out: 3, networks, in_lan: false };

test("each port and source is a rule, and labels are one source", () => {
  assert.deepEqual(allowRules(FORM), [{ to, ports: "5432" }]);
  const sources = [{ from: { app: "web", env: "prod" } }, { from_network: "10.1.0.7/32" }];
  assert.deepEqual(
    allowRules({ ...FORM, ports: "22, 53/udp", from: "app=web,10.1.0.7 env=prod" }),
    ["22", "53/udp"].flatMap((ports) => sources.map((source) => ({ to, ports, ...source }))),
  );
});

test("a mistake in the form never becomes another rule", () => {
  assert.throws(() => allowRules({ ...FORM, from: "app=web,app=api" }), /two values/);
  assert.throws(() => allowRules({ ...FORM, from: "web-1" }), /neither a label/);
  assert.throws(() => allowRules({ ...FORM, to: "db-1" }), /not a label/);
  assert.throws(() => allowRules({ ...FORM, ports: "," }), /give a port/);
});

test("a VM without rules gets one line", () => {
  assert.equal(accessText(OPEN), "No rule concerns this VM, so it accepts all connections.");
  assert.deepEqual(accessRows(OPEN), []);
  assert.match(accessText({ ...OPEN, rules: [{}], closed: true, in_lan: true }), /only what rules.*3 VMs.*LAN/);
});

test("long lists are cut off", () => {
  const text = (items) =>
    shortened([...items], ",")
      .flat()
      .join("");
  assert.deepEqual(["ab", "abcdefghij"].map(text), ["a,b", "a,b,c,d,e,f,g,h and 2 more"]);
});

test("an expiry shows the time left, unless it waits", () => {
  const text = (minutes, vm) => expiryText({ expires_at: new Date(minutes * 60_000).toISOString(), ...vm }, 0);
  assert.deepEqual(
    [5, 119, 120, 7 * 1440 - 1].map((minutes) => text(minutes)),
    ["Expires in 5 min.", "Expires in 1 h 59 min.", "Expires in 2 h.", "Expires in 6 d 23 h."],
  );
  assert.match(text(-1), /has expired/);
  assert.match(text(-1, { expiry_waits: true }), /waits/);
  assert.deepEqual([text(-1, { phase: "deleting" }), expiryText({}, 0)], ["", ""]);
});

test("a check with a condition is no yes", () => {
  const question = { from: "10.1.0.9", to: "web", port: "80" };
  const [verdict, text] = checkText(question, { allowed: true, condition: "it has a route", reason: "no rule" });
  assert.deepEqual([verdict.text, text], ["Perhaps", ": 10.1.0.9 can reach web (80) only if it has a route."]);
  const refusal = { allowed: false, reason: "web is closed", note: "to allow it", command: "waifuctl net allow" };
  assert.equal(checkText(question, refusal)[2].text, "Reason: web is closed. To allow it:");
});
