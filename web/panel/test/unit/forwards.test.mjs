// Forwards as requests, links and texts, and the addresses of a VM.
import assert from "node:assert/strict";
import { test } from "node:test";
import { addressesOf } from "../../src/logic/cards.js";
import { forwardRequest, guestPorts, openText, readiness, webUrl } from "../../src/logic/forwards.js";

const addresses = [
  { address: "192.0.2.1", node: "n1" },
  { address: "192.0.2.2", node: "n2" },
];
const at = "192.0.2.50";

test("the guest's port decides whether there is a link", () => {
  const url = (ports) => webUrl({ ports, addresses }, "n2.lan");
  assert.equal(url("8080:80/tcp"), "http://n2.lan:8080");
  assert.equal(url("80:8123/tcp"), "http://n2.lan");
  assert.equal(url("443/tcp"), "https://n2.lan");
  assert.equal(url("80:8443/tcp"), "https://n2.lan:80");
  for (const ports of ["80:22/tcp", "443/udp", "8000-8010/tcp", undefined]) assert.equal(url(ports), undefined);
});

test("a link uses an address at which the forward is open", () => {
  const url = (host, more) => webUrl({ ports: "80/tcp", addresses, ...more }, host);
  assert.equal(url("192.0.2.2"), "http://192.0.2.2");
  for (const host of ["localhost", "127.0.0.1", "[::1]", at]) assert.equal(url(host), "http://192.0.2.1");
  const held = { at, addresses: [{ address: at, node: "n2" }] };
  assert.equal(url("n2.lan", held), `http://${at}`);
  assert.equal(url("n2.lan", { ...held, cluster: true, ports: "7443/tcp" }), `https://${at}:7443`);
  const suffix = { at: "::50", addresses: [{ address: "2001:db8::50", node: "n2" }] };
  assert.equal(url("n2.lan", suffix), "http://[2001:db8::50]");
  assert.equal(url("n2.lan", { at, addresses: [] }), undefined);
});

test("a request omits empty fields, and completes single addresses", () => {
  const request = (...args) => JSON.parse(JSON.stringify(forwardRequest(...args)));
  assert.deepEqual(request({ vm: "web" }, { ports: "all", at, from: "" }), { vm: "web", at });
  assert.deepEqual(request({}, { labels: "app=shop", ports: "443", from: "192.0.2.9, 10.0.0.0/8" }), {
    labels: { app: "shop" },
    ports: "443",
    from: ["192.0.2.9/32", "10.0.0.0/8"],
  });
});

test("a list of ports is refused with what to do instead", () => {
  assert.throws(() => forwardRequest({ vm: "web" }, { ports: "80, 443" }), /add a forward for each/);
});

test("texts name the guest's ports, the holder and ready VMs", () => {
  assert.deepEqual([{ ports: "8080:80/tcp" }, {}].map(guestPorts), ["80/tcp", "all"]);
  assert.equal(openText({ at, addresses: [{ address: at, node: "n2" }] }), `${at}, held by n2`);
  assert.equal(openText({ at, addresses: [] }), `No node holds ${at}`);
  const vms = [
    { name: "a", ready: true },
    { name: "b", ready: false },
  ];
  assert.equal(readiness({ vms }).text, "Ready: a. Not ready: b");
  assert.equal(readiness({ vm: "a", vms: [] }).text, "Not ready");
});

test("a reserved address is not among a VM's addresses", () => {
  const vm = { ip: "10.77.0.10", status: { lan_addresses: [at] } };
  assert.deepEqual(addressesOf(vm), [vm.ip, at]);
  assert.deepEqual(addressesOf({ ...vm, cluster_card: false }), [at]);
});

test("a blank or empty field does not open everything", () => {
  assert.throws(() => forwardRequest({ vm: "db" }, { ports: "", at }), /give ports/);
  assert.throws(() => forwardRequest({ vm: "db" }, { ports: "22", from: " , " }), /names nobody/);
  assert.equal(forwardRequest({ vm: "db" }, { ports: "all", at }).ports, undefined);
});
