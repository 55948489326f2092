// The form for a new app, and the steps that follow: the template at first use, the VM, and its stack.
import Alpine from "@alpinejs/csp";
import { changeApp, fail, newWork, progressOf, works } from "../../actions/apps.js";
import { ApiError, problemOf, send } from "../../api/client.js";
import { appRequests, emptyApp } from "../../logic/apps.js";
import { labelsText } from "../../logic/labels.js";
import { inWordsOf } from "../../logic/own-words.js";
import { missingRight } from "../../logic/rights.js";
import { APP_TEMPLATE } from "../../logic/templates.js";
import { failureText, report, reportFailure } from "../../store/queue.js";
import { go, route } from "../../store/route.js";
import { putVm, store, whyNoChange } from "../../store/store.js";
import { warnBeforeClosing } from "../../store/unsaved.js";
import { view } from "../../ui/view.js";
import html from "./app.html";

/** @typedef {import("../../actions/apps.js").Work} Work */

/** For the texts of problems. */
const FIELDS = [
  { name: "name", label: "Name" },
  { name: "memory", label: "Memory" },
  { name: "disks", label: "Data disk", option: "disk" },
  { name: "at", label: "Floating address" },
  { name: "labels", label: "Labels" },
];

/** Both outlive the page, so that a visit to another page loses nothing. The draft may hold secrets, so it is never stored. */
const draft = Alpine.reactive(emptyApp());
const state = Alpine.reactive({ work: newWork(), isBusy: false, isBuilding: false });
warnBeforeClosing(() => Boolean(draft.compose || draft.env || draft.image || draft.variables));

const hasTemplate = () => store.templates.some(({ name }) => name === APP_TEMPLATE);

function obstacle() {
  const name = draft.name.trim();
  if (state.isBusy) return "";
  if (store.vms.some((vm) => vm.name === name && vm.phase === "deleting")) return `${name} is still being deleted.`;
  const mayBuild = hasTemplate() || !missingRight(store.session, "operator");
  return whyNoChange("vm") || (mayBuild ? "" : "An administrator must first run “waifuctl template add apps”.");
}

/** @param {Work} work */
async function buildTemplate(work) {
  work.step = "Building the template for apps. This takes some minutes.";
  state.isBuilding = true;
  await send("POST", `/templates/${APP_TEMPLATE}/from-catalog`, {}).finally(() => (state.isBuilding = false));
  work.output = "";
}

/** Returns the VM if it stays, which it does after a failure only for its logs. @param {Work} work */
async function create(work) {
  const requests = appRequests(draft);
  if (!hasTemplate()) await buildTemplate(work);
  work.step = "Creating the VM.";
  /** @type {{vm: Vm}} */
  const { vm } = await send("POST", "/vms", requests.vm);
  putVm(vm);
  works[vm.id] = work;
  work.step = "Waiting for the guest.";
  const { problem, isUnchanged } = await changeApp(vm, { up: requests.up }, work);
  if (!problem || !isUnchanged) return vm;
  await send("DELETE", `/vms/${vm.id}?now=true`).then(putVm, (error) =>
    work.warnings.push(`The new VM ${vm.name} could not be deleted: ${failureText(error)}`),
  );
  throw new ApiError(problem);
}

async function submit() {
  if (state.isBusy || obstacle()) return;
  const work = newWork("Checking the form.");
  const isShown = () => route.parts[0] === "create" && route.parts.length > 1;
  Object.assign(state, { work, isBusy: true });
  try {
    const { name } = await create(work);
    if (!work.problem) Object.assign(draft, emptyApp());
    state.work = newWork();
    if (isShown()) go(`/vms/${name}/app`);
    else if (work.problem) reportFailure(`Create ${name}`, new ApiError(work.problem));
    else report({ title: `Create ${name}`, state: "done", detail: work.step });
  } catch (error) {
    fail(work, inWordsOf(problemOf(error), FIELDS, "waifuctl compose up"));
    if (!isShown()) reportFailure("Create an app", error);
  }
  state.isBusy = false;
}

export default view(html, (life) => {
  draft.labels ||= labelsText(store.session?.scope ?? {});
  life.watch(
    () => state.isBuilding && store.tasks.find(({ object }) => object === `template/${APP_TEMPLATE}`)?.log,
    (log) => log && Object.assign(state.work, { output: log.map(({ text }) => text).join("\n") }),
  );
  // In a narrow window, the progress is below the form.
  life.watch(
    () => state.work.shape,
    (shape) =>
      shape && requestAnimationFrame(() => life.root.querySelector(".aside")?.scrollIntoView({ block: "nearest" })),
  );
  return { draft, state, submit, obstacle, hasTemplate, progress: progressOf(() => state.work) };
});
