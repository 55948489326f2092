// The serial log of a guest as plain text. It follows new output, and stays at the end unless the user scrolls up.
import Alpine from "@alpinejs/csp";
import { problemOf, request } from "../../api/client.js";
import { missingRight } from "../../logic/rights.js";
import { store } from "../../store/store.js";
import { appended, showLog } from "../../ui/log-box.js";
import { view } from "../../ui/view.js";
import html from "./logs.html";

const LINES = 2000;
const RETRY_AFTER = 3000;

/** @param {() => Vm} vm */
export function logsTab(vm) {
  return view(html, (life) => {
    const refusal = missingRight(store.session, "vm");
    const log = Alpine.reactive({ isPrevious: false, problem: /** @type {Problem | undefined} */ (undefined) });
    const box = /** @type {HTMLElement} */ (life.root.querySelector("pre"));
    let reading = new AbortController();
    life.signal.addEventListener("abort", () => reading.abort());

    const show = (/** @type {string} */ output) =>
      showLog(box, output, "The guest has written nothing to its serial port.");

    /** @param {AbortSignal} signal */
    async function follow(signal) {
      const response = await request(
        `/vms/${vm().id}/logs?tail=${LINES}&${log.isPrevious ? "previous" : "follow"}=true`,
        { signal },
      );
      const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
      let output = "";
      log.problem = undefined;
      show(output);
      for (let part = await reader.read(); !part.done; part = await reader.read()) {
        output = appended(output, part.value);
        show(output);
      }
    }

    async function start() {
      reading.abort();
      reading = new AbortController();
      const { signal } = reading;
      try {
        await follow(signal);
        if (log.isPrevious) return;
      } catch (error) {
        if (!signal.aborted) log.problem = problemOf(error);
      }
      setTimeout(() => signal.aborted || start(), RETRY_AFTER);
    }

    life.watch(
      () => log.isPrevious,
      () => {
        box.textContent = "";
        if (!refusal) start();
      },
    );
    return {
      refusal,
      log,
      download: () => `/api/v1/vms/${vm().id}/logs?previous=${log.isPrevious}`,
      fileName: () => `${vm().name}.log`,
    };
  });
}
