// The serial console of a guest in xterm.js. Several viewers can watch, and one of them types.
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { byId, setStatus, stayConnected } from "./frame.js";

/** @typedef {{type: string, seat?: string, by?: string, on?: boolean}} Message */

const terminal = new Terminal({
  fontFamily: getComputedStyle(document.documentElement).getPropertyValue("--mono"),
  fontSize: 14,
  scrollback: 5000,
  // A guest is not trusted, so the links that it prints lead nowhere.
  linkHandler: { activate() {} },
});
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(byId("display"));
new ResizeObserver(() => fit.fit()).observe(byId("display"));
// The terminal takes the Tab key, so the keyboard needs another way out.
terminal.attachCustomKeyEventHandler((event) => {
  if (!event.ctrlKey || event.key !== "]") return true;
  terminal.blur();
  window.parent.focus();
  return false;
});

/** @type {WebSocket | undefined} */
let socket;
let seatText = "";

/** @param {string | Uint8Array<ArrayBuffer>} data */
function transmit(data) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(data);
}

const sendSize = () => transmit(JSON.stringify({ type: "resize", rows: terminal.rows, cols: terminal.cols }));

/** @param {Message} message */
function handle({ type, seat, by, on }) {
  if (type === "hello") {
    terminal.reset();
    sendSize();
  }
  if (type === "hello" || type === "seat") {
    seatText =
      seat === "taken"
        ? `You are watching; ${by} is typing.`
        : "Connected. Press Enter if you see no prompt; Ctrl+] leaves the terminal.";
    byId("take").hidden = seat !== "taken";
    setStatus(seatText);
  }
  if (type === "power") setStatus(on ? seatText : "The guest is off. Its output continues here when it starts.");
  if (type === "lost") setStatus(`${seatText} Some output was skipped; the tab Logs has it.`);
}

terminal.onData((text) => transmit(new TextEncoder().encode(text)));
terminal.onBinary((bytes) => transmit(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))));
terminal.onResize(sendSize);
byId("take").onclick = () => {
  transmit(JSON.stringify({ type: "take" }));
  terminal.focus();
};
terminal.focus();

stayConnected("console", [], (opened) => {
  socket = opened;
  opened.onmessage = ({ data }) =>
    typeof data === "string" ? handle(JSON.parse(data)) : terminal.write(new Uint8Array(data));
});
