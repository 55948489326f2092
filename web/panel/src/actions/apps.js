// Work on the stack of an app, and the view of its progress. The server continues the work if the page is closed.
import Alpine from "@alpinejs/csp";
import { ApiError, hooks, problemOf } from "../api/client.js";
import { stream } from "../api/streams.js";
import { sentence } from "../logic/format.js";
import { appended, showLog } from "../ui/log-box.js";
import { view } from "../ui/view.js";
import { sentenceOnVm } from "./vms.js";

const HTML = `<p role="status" x-cell="work().step ? { shape: work().shape, text: work().step } : ''"></p>
<div class="below" x-problem="work().problem"></div>
<template x-for="warning in work().warnings"><p class="below caution" x-text="warning"></p></template>
<div class="below" :hidden="!work().output">
  <pre class="log short" tabindex="0" role="region" aria-label="Output" x-effect="showLog($el, work().output)"></pre>
</div>`;

/** The request for a stack, and the paths of the sent files that are not text. @typedef {{up: Api.AppUp, leftOut: string[]}} Files */

/** The progress of a request, and then its result. */
export const newWork = (step = "") =>
  Alpine.reactive({
    step,
    shape: step ? "busy" : "",
    output: "",
    warnings: /** @type {string[]} */ ([]),
    plan: /** @type {Api.AppPlan | undefined} */ (undefined),
    problem: /** @type {Problem | undefined} */ (undefined),
    /** True if it has failed, and has certainly changed nothing. */
    isUnchanged: false,
    /** The files of a user's edit, for another try. */
    edited: /** @type {Files | undefined} */ (undefined),
  });

/** @typedef {ReturnType<typeof newWork>} Work */

/** This page's last work on each app, by the id of its VM. @type {Record<string, Work>} */
export const works = Alpine.reactive({});

/** @param {Work} work @param {Problem} problem */
export const fail = (work, problem) => Object.assign(work, { shape: "failed", step: "Failed", problem });

/** Sends a request, and follows it in `work` to its end, which may be a failure. @param {Vm} vm @param {Api.AppRequest} body @param {Work} work */
export async function changeApp(vm, body, work) {
  /** @type {AsyncGenerator<Api.AppLine>} */
  const lines = stream("POST", `/vms/${vm.id}/app`, body);
  try {
    for await (const line of lines) {
      if (line.type === "step") work.step = sentence(line.text);
      else if (line.type === "output") work.output = appended(work.output, `${line.text}\n`);
      else if (line.type === "warning") work.warnings.push(`Warning: ${line.text}`);
      else if (line.type === "checked") {
        work.plan = line.plan;
        work.warnings.push(...(line.plan.warnings ?? []).map((text) => `Warning: ${text}`));
      } else if (line.type === "done") return Object.assign(work, { shape: "running", step: sentenceOnVm(line.text) });
      else if (line.type === "failed") return Object.assign(fail(work, line.problem), { isUnchanged: line.unchanged });
    }
    const remedy = "the work continues on the node; the page Tasks shows its result";
    throw new ApiError({ code: "no_answer", detail: "the connection was closed before the end", remedy });
  } catch (error) {
    const problem = problemOf(error);
    // The server has refused the request itself.
    return Object.assign(fail(work, problem), { isUnchanged: (problem.status ?? 500) < 500 });
  } finally {
    hooks.changed();
  }
}

/** @param {() => Work} work */
export const progressOf = (work) => view(HTML, () => ({ work, showLog }));
