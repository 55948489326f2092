// The screen of a guest in noVNC.
import RFB from "@novnc/novnc";
import { byId, setStatus, stayConnected } from "./frame.js";

const ENTER = 0xff0d;
const TAB = 0xff09;
const SHIFT = 0xffe1;

const CONNECTED = "Connected. Click the screen to type.";

/** A guest's keyboard buffers only 16 bytes. */
const KEY_PAUSE = 30;

/** @type {RFB | undefined} */
let screen;

stayConnected("vnc", ["binary"], (socket) => {
  // A connection that was given up may not have ended yet.
  const display = document.createElement("div");
  byId("display").replaceChildren(display);
  const rfb = new RFB(display, socket);
  rfb.scaleViewport = true;
  rfb.background = "none";
  rfb.addEventListener("connect", () => {
    screen = rfb;
    setStatus(CONNECTED);
  });
  rfb.addEventListener("disconnect", () => {
    if (screen === rfb) screen = undefined;
  });
});

/** @param {(screen: RFB) => void} send */
function whileConnected(send) {
  if (screen) send(screen);
  else setStatus("Nothing was sent, because the screen is not connected.");
}

byId("ctrl-alt-del").onclick = () => whileConnected((rfb) => rfb.sendCtrlAltDel());

/** @param {RFB} rfb @param {string} character */
function press(rfb, character) {
  const code = { "\n": ENTER, "\t": TAB }[character];
  if (code) return rfb.sendKey(code, null);
  // QEMU turns a symbol into a key of a US keyboard, but does not press Shift for it.
  const needsShift = /[A-Z~!@#$%^&*()_+{}|:"<>?]/.test(character);
  if (needsShift) rfb.sendKey(SHIFT, null, true);
  rfb.sendKey(character.charCodeAt(0), null);
  if (needsShift) rfb.sendKey(SHIFT, null, false);
}

const field = /** @type {HTMLTextAreaElement} */ (byId("type").querySelector("textarea"));
let isTyping = false;

// The field keeps what was not typed yet. Emptying it stops the typing.
byId("type").onsubmit = (event) => {
  event.preventDefault();
  whileConnected(async (rfb) => {
    if (isTyping) return;
    if (/[^\n\t -~]/.test(field.value))
      return setStatus("Nothing was typed: only the characters of a US keyboard can be.");
    if (!event.submitter?.hasAttribute("name")) field.value += "\n";
    isTyping = true;
    setStatus(CONNECTED);
    while (field.value && screen === rfb) {
      press(rfb, field.value[0]);
      field.value = field.value.slice(1);
      await new Promise((resolve) => setTimeout(resolve, KEY_PAUSE));
    }
    isTyping = false;
  });
};
