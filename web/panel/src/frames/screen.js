// The screen of a guest in noVNC.
import RFB from "@novnc/novnc";
import { byId, setStatus, stayConnected } from "./frame.js";

const ENTER = 0xff0d;
const SHIFT = 0xffe1;
/** X11 keysyms are Latin-1 below 256, and this offset plus the code point above. */
const UNICODE_KEYSYMS = 0x1000000;

/** @type {RFB | undefined} */
let screen;

stayConnected("vnc", ["binary"], (socket) => {
  const rfb = new RFB(byId("display"), socket);
  rfb.scaleViewport = true;
  rfb.background = "none";
  rfb.addEventListener("connect", () => {
    screen = rfb;
    setStatus("Connected. Click the screen to type.");
  });
  rfb.addEventListener("disconnect", () => {
    screen = undefined;
  });
});

/** @param {(screen: RFB) => void} send */
function whileConnected(send) {
  if (screen) send(screen);
  else setStatus("Nothing was sent, because the screen is not connected.");
}

byId("ctrl-alt-del").onclick = () => whileConnected((rfb) => rfb.sendCtrlAltDel());

// A phone shows its keyboard only for a field.
byId("type").onsubmit = (event) => {
  event.preventDefault();
  const field = /** @type {HTMLInputElement} */ (byId("type").querySelector("input"));
  whileConnected((rfb) => {
    for (const character of field.value) {
      const code = character.codePointAt(0) ?? 0;
      // QEMU turns a symbol into a key of a US keyboard, but does not press Shift for it.
      const needsShift = /[A-Z~!@#$%^&*()_+{}|:"<>?]/.test(character);
      if (needsShift) rfb.sendKey(SHIFT, null, true);
      rfb.sendKey(code < 256 ? code : UNICODE_KEYSYMS + code, null);
      if (needsShift) rfb.sendKey(SHIFT, null, false);
    }
    rfb.sendKey(ENTER, null);
    field.value = "";
  });
};
