// The keys and the configuration of a laptop.
import assert from "node:assert/strict";
import { createPrivateKey, createPublicKey } from "node:crypto";
import { test } from "node:test";
import { newKeyPair } from "../../src/logic/mesh-key.js";
import { wireguardConfig } from "../../src/logic/wireguard.js";

const NET = {
  domain: "waifu.internal",
  nodes: [
    { subnet: "10.77.1.0/24", gateway: "10.77.1.1", mesh: { key: "K=", endpoint: "192.0.2.1:7444" } },
    { subnet: "10.77.2.0/24" },
  ],
};

test("OpenSSL derives the same public key", () => {
  const { privateKey, publicKey } = newKeyPair();
  const pkcs8 = Buffer.concat([
    Buffer.from("302e020100300506032b656e04220420", "hex"),
    Buffer.from(privateKey, "base64"),
  ]);
  const derived = createPublicKey(createPrivateKey({ key: pkcs8, format: "der", type: "pkcs8" }));
  assert.equal(derived.export({ format: "der", type: "spki" }).subarray(-32).toString("base64"), publicKey);
});

test("each node with a mesh endpoint is a peer", () => {
  const config = wireguardConfig(NET, "10.77.255.1", { privateKey: "P=", forApp: true });
  const peer =
    "[Peer]\nPublicKey = K=\nEndpoint = 192.0.2.1:7444\nAllowedIPs = 10.77.1.0/24\nPersistentKeepalive = 25\n";
  assert.equal(config, `[Interface]\nPrivateKey = P=\nAddress = 10.77.255.1/32\nMTU = 1420\n\n${peer}`);
});

test("only a plain domain enters the command of wg-quick", () => {
  assert.match(wireguardConfig(NET, "", {}), /^PostUp = resolvectl domain %i waifu.internal .* 10.77.1.1/m);
  assert.doesNotMatch(wireguardConfig({ ...NET, domain: "a; b" }, "", {}), /PostUp/);
});

test("addresses of other subnets go to the node of their VM", () => {
  const nodes = [{ ...NET.nodes[0], foreign_addresses: ["10.77.2.9"] }];
  assert.match(wireguardConfig({ ...NET, nodes }, "", {}), /^AllowedIPs = 10.77.1.0\/24, 10.77.2.9\/32$/m);
});
