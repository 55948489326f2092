// The tabs for the serial console and the screen. Each is a document of its own, because its library needs inline styles.
import { query } from "../../logic/addresses.js";
import { missingRight } from "../../logic/rights.js";
import { store } from "../../store/store.js";
import { view } from "../../ui/view.js";

const HTML = `<p class="part" :hidden="!refusal" x-text="refusal"></p><div class="frame"></div>`;

/** @param {"console" | "screen"} kind @returns {(vm: () => Vm) => View} */
export function consoleTab(kind) {
  return (vm) =>
    view(HTML, (life) => {
      const refusal = missingRight(store.session, "power");
      // Alpine's CSP build refuses to bind attributes of frames.
      const frame = Object.assign(document.createElement("iframe"), {
        title: kind === "console" ? "Serial console" : "Screen",
        src: `/frames/${kind}.html${query({ vm: vm().name, id: vm().id })}`,
      });
      if (!refusal) life.root.querySelector(".frame")?.append(frame);
      return { refusal };
    });
}
