// The shared components as Alpine directives:
//
//   x-view="view"        a nested view             x-cell="cell"          text, link, state badge or usage bar
//   x-action="action"    a button                  x-copy="{what, text}"  a text with a button that copies it
//   x-problem="problem"  a refusal, if any         x-remedy="text"        what to do about a finding
//   x-icon="plus"        an icon, by its name      x-qr="text"            a QR code
import Alpine from "@alpinejs/csp";
import { problemOf } from "../api/client.js";
import { perform } from "./dialog.js";
import { iconShape, renderCell, renderCopy, renderProblem, renderRemedy } from "./render.js";
import { mount } from "./view.js";

/**
 * Defines a directive that draws a value. An equal value is not drawn again, so focus and selected text stay.
 * @template T @param {string} name @param {(el: HTMLElement, value: T) => unknown} draw
 */
function drawing(name, draw) {
  Alpine.directive(name, (el, { expression }, { effect, evaluateLater }) => {
    const evaluate = evaluateLater(expression);
    let drawn = "";
    effect(() =>
      evaluate((value) => {
        const json = JSON.stringify([value]);
        if (json !== drawn) Alpine.mutateDom(() => draw(el, /** @type {T} */ (value)));
        drawn = json;
      }),
    );
  });
}

drawing("cell", (el, /** @type {Cell} */ cell) => el.replaceChildren(...renderCell(cell)));
drawing("copy", (el, /** @type {{what: string, text: string}} */ copy) => el.replaceChildren(renderCopy(copy)));
drawing("remedy", (el, /** @type {string} */ remedy) => el.replaceChildren(renderRemedy(remedy)));

drawing("problem", (el, /** @type {Problem | undefined} */ problem) => {
  el.classList.add("problem");
  // A mild problem explains missing data. It is repeated with every read, and must not interrupt a screen reader.
  if (!el.classList.contains("mild")) el.setAttribute("role", "alert");
  el.hidden = !problem;
  el.replaceChildren(...(problem ? renderProblem(problem) : []));
});

drawing("qr", async (el, /** @type {string} */ text) => {
  try {
    el.replaceChildren((await import("./qr.js")).renderQr(text));
  } catch (error) {
    el.replaceChildren(`The QR code could not be drawn: ${problemOf(error).detail}.`);
  }
});

Alpine.directive("icon", (el, { expression }) => {
  el.classList.add("i");
  el.setAttribute("aria-hidden", "true");
  el.append(iconShape(expression));
});

Alpine.directive("view", (el, { expression }, { effect, evaluateLater, cleanup }) => {
  const evaluate = evaluateLater(expression);
  /** @type {unknown} */
  let shown;
  let unmount = () => {};
  el.classList.add("view");
  effect(() =>
    evaluate((next) => {
      if (next === shown) return;
      shown = next;
      // After Alpine has walked the tree around it, so that it does not initialise the view a second time.
      queueMicrotask(() => {
        if (next !== shown || !el.isConnected) return;
        unmount();
        unmount = next ? mount(el, /** @type {View} */ (next)) : () => {};
      });
    }),
  );
  cleanup(() => unmount());
});

// A button that cannot be used stays reachable, and explains the reason when it is pressed.
Alpine.directive("action", (el, { expression }, { effect, evaluateLater }) => {
  const evaluate = evaluateLater(expression);
  /** @type {Action} */
  let action;
  el.setAttribute("type", "button");
  effect(() =>
    evaluate((value) => {
      action = /** @type {Action} */ (value);
      if (el.textContent !== action.label) el.textContent = action.label;
      el.classList.toggle("risk", Boolean(action.risk));
      el.setAttribute("aria-disabled", String(Boolean(action.reason)));
      el.title = action.reason ?? "";
      if (action.name) el.setAttribute("aria-label", action.name);
      else el.removeAttribute("aria-label");
    }),
  );
  el.addEventListener("click", async () => {
    if (el.hasAttribute("aria-busy")) return;
    el.setAttribute("aria-busy", "true");
    await perform(action);
    el.removeAttribute("aria-busy");
  });
});
