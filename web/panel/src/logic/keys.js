// SSH keys as a text with one key on each line.
import { lines } from "./labels.js";

/** @param {string} text */
export const hasPrivateKey = (text) => /PRIVATE KEY|PuTTY-User-Key-File/.test(text);

/** Throws if the text has a private key, which must not leave the browser. @param {string} text */
export function publicKeys(text) {
  if (hasPrivateKey(text))
    throw new Error("the SSH key is a private key; paste the public one, from the file that ends in .pub");
  return lines(text).filter((line) => !line.startsWith("#"));
}
