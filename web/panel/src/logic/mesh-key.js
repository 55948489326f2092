// Creates a WireGuard key pair. Web Crypto has X25519 only in recent browsers.
import { x25519 } from "@noble/curves/ed25519.js";
import { base64 } from "./format.js";

export function newKeyPair() {
  const secret = x25519.utils.randomSecretKey();
  return { privateKey: base64(secret), publicKey: base64(x25519.getPublicKey(secret)) };
}
