// What the serial console and the screen share: the status line, and a WebSocket that connects again.
import { problemOf, read } from "../api/client.js";
import { completeVm } from "../logic/defaults.js";
import { sentence } from "../logic/format.js";
import { vmReason, vmState } from "../logic/states.js";
import { applyTheme } from "../store/preferences.js";

const RETRY_AFTER = 2000;
/** The close code for a viewer who is not, or no longer, allowed. */
const NOT_ALLOWED = 1008;

const parameters = new URLSearchParams(location.search);
const vmPath = `/vms/${encodeURIComponent(parameters.get("id") ?? "")}`;

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} text */
export function setStatus(text) {
  if (byId("status").textContent !== text) byId("status").textContent = text;
}

/** Browsers hide the answer that refused a WebSocket, so the reason comes from the VM's state. */
async function whyClosed() {
  try {
    const vm = completeVm(await read(vmPath));
    return (
      vmReason(vm) ||
      (vm.status.state === "running" ? "The connection was closed." : `State of the VM: ${vmState(vm).text}.`)
    );
  } catch (error) {
    return sentence(problemOf(error).detail);
  }
}

/** @param {string} endpoint `console` or `vnc` @param {string[]} protocols @param {(socket: WebSocket) => void} use */
export function stayConnected(endpoint, protocols, use) {
  const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}/api/v1${vmPath}/${endpoint}`, protocols);
  socket.binaryType = "arraybuffer";
  socket.addEventListener("close", async ({ code, reason }) => {
    if (code === NOT_ALLOWED) return setStatus(sentence(reason || "you may not use this console"));
    setStatus(`${await whyClosed()} Waiting to connect…`);
    setTimeout(() => stayConnected(endpoint, protocols, use), RETRY_AFTER);
  });
  use(socket);
}

applyTheme();
document.title = `${parameters.get("vm")} · ${document.title}`;
byId("window").hidden = window.parent === window;
