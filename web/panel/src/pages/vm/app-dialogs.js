// The buttons that change the stack of an app, with their dialogs. The tab shows the progress.
import { changeApp, newWork, works } from "../../actions/apps.js";
import { whyNotAtOwner } from "../../actions/vms.js";
import { ApiError } from "../../api/client.js";
import { exec } from "../../api/streams.js";
import {
  editablePaths,
  leftOutWarnings,
  PROGRAM,
  rollbackText,
  updateWarnings,
  whyNoRollback,
  withEdits,
} from "../../logic/apps.js";
import { lines } from "../../logic/labels.js";
import { plainText } from "../../logic/plain-text.js";
import { store, whyNoChange } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";

/** @typedef {import("../../actions/apps.js").Files} Files */

/** Does not wait for the end. @param {Vm} vm @param {string} step @param {Api.AppRequest} request */
function begin(vm, step, request) {
  works[vm.id] = newWork(step);
  changeApp(vm, request, works[vm.id]);
  return works[vm.id];
}

/** @param {Vm} vm @returns {Promise<Files>} */
async function presentFiles(vm) {
  const output = { stdout: "", stderr: "" };
  const { code, end } = await exec(vm, [PROGRAM, "files"], (text, from) => (output[from] += text));
  if (code === undefined || !output.stdout) throw new Error(`Its files could not be read. ${end} ${output.stderr}`);
  const { left_out: leftOut = [], error, remedy, ...up } = JSON.parse(output.stdout);
  if (code) throw new ApiError({ code: "", detail: error, remedy: remedy?.replaceAll("NAME", vm.name) });
  return { up, leftOut };
}

/** @param {Vm} vm @param {Files} edited @returns {Promise<Review>} */
async function review(vm, edited) {
  const { problem, plan, output } = await changeApp(vm, { check: edited.up }, newWork());
  const evidence = lines(plainText(output)).map((reason) => ({ node: "Compose", reason }));
  if (problem) throw new ApiError({ nodes: evidence.slice(-10), ...problem });
  /** @type {[Cell, Cell][]} */
  const warnings = [...leftOutWarnings(edited.leftOut), ...(plan?.warnings ?? [])].map((text) => ["Warning", text]);
  return {
    lines: [
      ["Changes", plan?.changes?.join(", ") || "None"],
      ["Ports", plan?.ports?.join(", ") || "None"],
      ...warnings,
    ],
    risk: edited.leftOut.length > 0,
    run: () => Object.assign(begin(vm, "Applying the files.", { up: edited.up }), { edited }),
  };
}

/** @param {Vm} vm @param {Files} present */
function askToEdit(vm, present) {
  const last = works[vm.id];
  const unapplied = last?.isUnchanged ? last.edited : undefined;
  const { up, leftOut } = unapplied ?? present;
  // They are offered once, so that the present files can be opened again.
  if (unapplied) last.edited = undefined;
  const origin = up.origin ? `The files came from ${up.origin}.` : "";
  const paths = editablePaths(up);
  /** @param {FormData} form */
  const texts = (form) => Object.fromEntries(paths.map((path, at) => [path, String(form.get(`file${at}`))]));
  ask({
    title: `Files of ${vm.name}`,
    text: `Containers that change are recreated, and their data stays. ${unapplied ? "These are your edits that were not applied." : origin}`,
    fields: paths.map((path, at) => ({ name: `file${at}`, kind: "lines", label: path, value: up.files?.[path] ?? "" })),
    submit: "Apply and start",
    review: (form) => review(vm, { up: withEdits(up, texts(form)), leftOut }),
  });
}

/** Asks first if the panel cannot send all files again. @param {Vm} vm */
async function startAgain(vm) {
  const files = await presentFiles(vm);
  if (files.leftOut.length) askToEdit(vm, files);
  else begin(vm, "Starting the stack.", { up: files.up });
}

/** @param {Vm} vm @param {Api.App} app */
function askToUpdate(vm, app) {
  const warnings = updateWarnings(vm, app);
  const failure = warnings.length
    ? "If that is not healthy in five minutes, it is not rolled back by itself:"
    : "If that is not healthy in five minutes, images and data go back by themselves.";
  const hint = "It takes the newest version of the template, with its kernel and Docker. The VM restarts.";
  ask({
    title: `Update ${vm.name}?`,
    text: `It pulls newer images, stops the stack, takes a snapshot and starts the new stack. ${failure}`,
    lines: warnings.length ? warnings.map((text) => [{ shape: "warn", text: "Warning" }, text]) : undefined,
    isPlan: true,
    // A new system recreates the root disk, which protection forbids.
    fields: vm.protected ? [] : [{ name: "system", kind: "check", label: "Also the system", hint }],
    submit: warnings.length ? "Update anyway" : "Update",
    risk: warnings.length > 0,
    run: ({ system }) => begin(vm, "Updating.", { update: { system: Boolean(system) } }),
  });
}

/** @param {Vm} vm @param {Api.AppUpdate} update @param {string[]} outside */
const askToRollBack = (vm, update, outside) =>
  ask({
    title: `Roll back ${vm.name}?`,
    text: rollbackText(update, outside, store.now),
    submit: "Roll back",
    risk: true,
    run: () => begin(vm, "Rolling back.", { rollback: {} }),
  });

/** @param {Vm} vm */
const askToStop = (vm) =>
  ask({
    title: `Take ${vm.name} down?`,
    text: "Its containers stop until you choose Up, also after a reboot. The VM keeps running, and its data and forwards stay.",
    submit: "Stop the containers",
    risk: true,
    run: () => begin(vm, "Stopping the containers.", { down: {} }),
  });

/** @param {Vm} vm @param {Api.App} app @returns {Action[]} */
export function appActions(vm, app) {
  const { health, update, outside = [] } = app;
  const isEmpty = health?.state === "empty";
  const isDown = health?.state === "down";
  const isBusy = works[vm.id]?.shape === "busy" || health?.state === "updating";
  const always = whyNoChange("vm") || whyNotAtOwner(vm) || (isBusy ? "Its stack is being changed." : "");
  const inGuest = always || (health?.state === "unknown" ? "Its guest is off or does not answer." : "");
  const reason = inGuest || (isEmpty ? "It has no files yet." : "");
  const files = async () => (isEmpty ? { up: { files: { "compose.yaml": "" } }, leftOut: [] } : presentFiles(vm));
  return [
    { label: "Update…", reason: reason || (isDown ? "Its stack is down." : ""), run: () => askToUpdate(vm, app) },
    {
      label: "Roll back…",
      reason: always || whyNoRollback(update),
      run: () => update && askToRollBack(vm, update, outside),
    },
    { label: "Files…", reason: inGuest, run: async () => askToEdit(vm, await files()) },
    isDown ? { label: "Up", reason, run: () => startAgain(vm) } : { label: "Down…", reason, run: () => askToStop(vm) },
  ];
}
