// Acknowledging the warnings of a node's check.
import { send } from "../api/client.js";

/** @param {string} node @param {string} name of the check @param {boolean} isKnown false lets them count again */
export function acknowledge(node, name, isKnown) {
  const check = encodeURIComponent(name);
  return isKnown
    ? send("PUT", `/nodes/${node}/acknowledged/${check}`)
    : send("DELETE", `/nodes/${node}/acknowledged/${check}`);
}
