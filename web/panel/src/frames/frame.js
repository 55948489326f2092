// What the serial console and the screen share: the status line, and a WebSocket that connects again.
import { problemOf, read, request } from "../api/client.js";
import { completeVm } from "../logic/defaults.js";
import { sentence } from "../logic/format.js";
import { vmReason, vmState } from "../logic/states.js";
import { applyTheme } from "../store/preferences.js";

const RETRY_AFTER = 2000;
/** A browser does not notice a silent WebSocket, so the frame asks for its VM this often. */
const CHECK_EVERY = 5000;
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
  let isOver = false;
  /** @param {() => Promise<string>} why */
  async function connectAgain(why) {
    if (isOver) return;
    isOver = true;
    socket.close();
    setStatus(`${await why()} Waiting to connect…`);
    setTimeout(() => stayConnected(endpoint, protocols, use), RETRY_AFTER);
  }
  async function check() {
    if (isOver || socket.readyState === WebSocket.CLOSED) return;
    const signal = AbortSignal.timeout(2 * CHECK_EVERY);
    const isLost = await request(vmPath, { signal }).then(
      async (response) => Boolean((await response.json()).status?.silent),
      (error) => problemOf(error).code === "no_answer",
    );
    if (isLost) connectAgain(async () => "The connection is lost.");
    else setTimeout(check, CHECK_EVERY);
  }
  setTimeout(check, CHECK_EVERY);
  socket.addEventListener("close", ({ code, reason }) => {
    if (code === NOT_ALLOWED) setStatus(sentence(reason || "you may not use this console"));
    else connectAgain(whyClosed);
  });
  use(socket);
}

applyTheme();
document.title = `${parameters.get("vm")} · ${document.title}`;
byId("window").hidden = window.parent === window;
