// The one dialog: a question, a small form, a menu or a result. A refusal leaves it open with everything that was typed.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../api/client.js";
import { inWordsOf } from "../logic/own-words.js";
import { reportFailure } from "../store/queue.js";
import { guard, route } from "../store/route.js";
import html from "./dialog.html";
import { fieldNames, withFields } from "./fields.js";
import { view } from "./view.js";

const state = Alpine.reactive({ shown: /** @type {View | undefined} */ (undefined) });

/** The open dialog, for the shell to show. */
export const openDialog = () => state.shown;

/** Opens a dialog in place of the current one. @param {Dialog} dialog */
export function ask(dialog) {
  const shown = view(withFields(html), (life) => {
    const element = /** @type {HTMLDialogElement} */ (life.root.querySelector("dialog"));
    const fields = dialog.fields ?? [];
    const form = Alpine.reactive({ typed: "", isBusy: false, problem: dialog.problem });
    const reviewed = Alpine.reactive({
      edits: 0,
      last: /** @type {Review & {edits: number} | undefined} */ (undefined),
    });
    /** A review counts only until the next input, also one that came while it was requested. */
    const review = () => (reviewed.last?.edits === reviewed.edits ? reviewed.last : undefined);
    const isUnconfirmed = () => dialog.confirm !== undefined && form.typed.trim() !== dialog.confirm;
    const openedAt = route.visit;

    function close() {
      element.close();
      if (state.shown === shown) state.shown = undefined;
    }

    life.watch(
      () => route.visit,
      (visit) => {
        if (visit !== openedAt) return close();
        element.showModal();
        // The focus may be in a field at the end of a long dialog.
        element.scrollTop = 0;
      },
    );
    element.addEventListener("input", () => {
      guard.holdsPage = true;
      reviewed.edits++;
    });
    // Closing, rather than only removing it, returns the focus to the button that opened it.
    life.signal.addEventListener("abort", () => {
      guard.holdsPage = false;
      element.close();
      dialog.closed?.();
    });

    async function submit() {
      if (form.isBusy || isUnconfirmed()) return;
      const data = new FormData(/** @type {HTMLFormElement} */ (element.querySelector("form")));
      const values = Object.fromEntries(fields.map(({ name }) => [name, String(data.get(name) ?? "").trim()]));
      Object.assign(form, { isBusy: true, problem: undefined });
      try {
        const blank = fields.find(({ name, required, kind }) => required && kind !== "file" && !values[name]);
        if (blank) throw new Error(`the field “${blank.label}” is empty`);
        if (dialog.review && !review()) {
          reviewed.last = { edits: reviewed.edits, ...(await dialog.review(data)) };
          requestAnimationFrame(() => element.scrollTo(0, element.scrollHeight));
        } else {
          await (review() ?? dialog).run?.(values, data);
          close();
        }
      } catch (error) {
        reviewed.last = undefined;
        form.problem = inWordsOf(problemOf(error), fields, dialog.command);
        requestAnimationFrame(() => element.querySelector("[role=alert]")?.scrollIntoView({ block: "nearest" }));
        // The user may have closed the dialog while the request was running.
        if (state.shown !== shown && !dialog.isQueued) reportFailure(dialog.title, error);
      }
      form.isBusy = false;
    }

    return {
      ...fieldNames(
        () => fields,
        () => form.problem,
      ),
      dialog,
      form,
      close,
      submit,
      isUnconfirmed,
      review,
      submitLabel: () => (dialog.review && !review() ? "Show the changes" : dialog.submit),
      isRisky: () => (review() ?? dialog).risk,
      /** A menu closes when one of its entries has run. @param {Action} action @returns {Action} */
      entry: (action) => ({ ...action, run: () => Promise.resolve(action.run()).then(close) }),
    };
  });
  state.shown = shown;
}

/** Runs an action, and shows why it is not possible or why it failed. @param {Action} action */
export async function perform(action) {
  const name = (action.name ?? action.label).replace(/…$/, "");
  if (action.reason) return ask({ title: `“${name}” is not possible now`, text: action.reason });
  const before = state.shown;
  try {
    await action.run();
  } catch (error) {
    // A dialog that the user has opened since then keeps its place and its text.
    if (state.shown && state.shown !== before) reportFailure(name, error);
    else ask({ title: `“${name}” failed`, problem: problemOf(error) });
  }
}

/** The options of a select whose values are their own labels. @param {readonly string[]} values */
export const optionsOf = (values) => values.map((value) => ({ value, label: value }));
