// The forms and texts of single sign-on.
import assert from "node:assert/strict";
import { test } from "node:test";
import { pageAfterSignIn } from "../../src/logic/addresses.js";
import { whoText } from "../../src/logic/history.js";
import { dayAndTime, planText, providerFields, providerRequest } from "../../src/logic/sso.js";
import { rightsFields, rightsRequest } from "../../src/logic/token-rights.js";

/** What a form sends if nothing is typed. A select without a matching option has its first one. */
function untouched(fields) {
  const sent = ({ value = "", options }) =>
    (options?.find((one) => one.value === value) ?? options?.[0])?.value ?? value;
  return Object.fromEntries(fields.map((field) => [field.name, sent(field)]));
}
const asJson = (value) => JSON.parse(JSON.stringify(value));

test("the form of a rule loses no limit", () => {
  const rights = {
    role: "operator",
    scope: { team: "web", note: "a=b, c" },
    backups: true,
    max_vms: 0,
    max_cpus: 8,
    bridges: ["br0", "br1"],
    vlans: { br0: "20+30-39", br2: "7" },
    devices: ["gpu", "stick"],
    forwards: ["8000-8099", "192.0.2.60"],
    outside: "none",
    max_life: "2h",
  };
  const again = (given) => asJson(rightsRequest(untouched(rightsFields("group", given))));
  assert.deepEqual(again({ ...rights, max_memory: 1536 * 2 ** 20, max_disk: 0 }), {
    ...rights,
    max_memory: "1536M",
    max_disk: "0G",
  });
  assert.deepEqual(again({ role: "admin" }), { role: "admin" });
});

test("the provider's form keeps the secret and CA unless told otherwise", () => {
  const shown = {
    issuer: "https://id.example.org/",
    client_id: "waifud",
    urls: ["https://a.example.org", "https://b.example.org"],
    scopes: ["email", "roles"],
    groups_claim: "realm_access.roles",
    session_seconds: 5400,
  };
  const values = untouched(providerFields({ ...shown, has_secret: true, has_ca: true }));
  assert.deepEqual(asJson(providerRequest(values)), shown);
  const { client_secret, ca } = providerRequest({ ...values, no_secret: "yes", no_ca: "yes" });
  assert.deepEqual([client_secret, ca], ["", ""]);
  assert.equal(providerRequest(untouched(providerFields())).session_seconds, 43_200);
});

test("a person is named, also after their session is gone", () => {
  const actor = { kind: "token", id: "0123456789abcdef" };
  assert.equal(whoText({ actor, person: "member" }), "member");
  assert.equal(whoText({ actor, person: "member", token: "member" }), "member");
  assert.equal(whoText({ actor, person: "member" }, new Map([[actor.id, "CI"]])), "CI (member)");
  assert.equal(whoText({ actor }), "token 01234567");
});

test("the end of a session has its time on any day", () => {
  const now = new Date(2027, 0, 4, 17, 5).getTime();
  const after = (hours) => dayAndTime(new Date(now + hours * 3_600_000).toISOString(), now);
  assert.deepEqual([after(1), after(12)], ["at 18:05", "on 5 Jan at 05:05"]);
});

test("a plan mentions tokens only if some stay or end", () => {
  assert.equal(planText({ sessions: 0, tokens: [] }, "end"), "No session will end.");
  assert.match(planText({ sessions: 2, tokens: [{}] }, "end"), /^2 sessions will end\. .* stay valid/);
  assert.match(planText({ sessions: 2, tokens: [], revoked: [{}] }, "end"), /will be revoked:$/);
});

test("the code of a login survives a sign-in", () => {
  assert.equal(pageAfterSignIn("/approve?code=n1-BCDF-GHJK"), "/approve?code=n1-BCDF-GHJK");
});
