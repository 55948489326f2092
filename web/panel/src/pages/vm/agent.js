// Commands and files in a guest, through its agent.
import { request, upload } from "../../api/client.js";
import { exec } from "../../api/streams.js";
import { query } from "../../logic/addresses.js";
import { plainText } from "../../logic/plain-text.js";
import { ask } from "../../ui/dialog.js";
import { save } from "../../ui/download.js";

const OUTPUT_MAX = 100_000;

/** @type {Field} */
const PATH = { name: "path", label: "Path in the guest", required: true, hint: "It begins with a slash." };

/** @param {Vm} vm */
export function askToRun(vm) {
  const ending = new AbortController();
  ask({
    title: `Run a command in ${vm.name}`,
    text: "The guest agent runs it as root, with sh. Closing this dialog ends it.",
    fields: [{ name: "command", kind: "lines", label: "Command" }],
    submit: "Run",
    isQueued: true,
    closed: () => ending.abort(),
    async run({ command }) {
      let output = "";
      const keep = (/** @type {string} */ text) => (output = (output + text).slice(-OUTPUT_MAX));
      const { end } = await exec(vm, ["sh", "-c", command], keep, ending.signal);
      const copies = output ? [{ what: "output", text: plainText(output) }] : [];
      ask({ title: `The command in ${vm.name}`, text: end, copies });
    },
  });
}

/** @param {Vm} vm */
export function askToDownload(vm) {
  ask({
    title: `Download a file from ${vm.name}`,
    fields: [PATH],
    submit: "Download",
    async run({ path }) {
      const response = await request(`/vms/${vm.id}/file${query({ path })}`, {});
      save(path.split("/").pop() ?? "file", await response.blob());
    },
  });
}

/** @param {Vm} vm */
export function askToUpload(vm) {
  ask({
    title: `Upload a file to ${vm.name}`,
    text: "It replaces a file that has this path. Only root can read a new one.",
    fields: [{ name: "file", kind: "file", label: "File", required: true }, PATH],
    submit: "Upload",
    run(values, form) {
      const file = /** @type {File} */ (form.get("file"));
      const path = values.path.endsWith("/") ? values.path + file.name : values.path;
      return upload("PUT", `/vms/${vm.id}/file${query({ path })}`, file);
    },
  });
}
