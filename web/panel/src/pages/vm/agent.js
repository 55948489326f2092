// Commands and files in a guest, through its agent.
import { request, upload } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { plainText } from "../../logic/plain-text.js";
import { ask } from "../../ui/dialog.js";
import { save } from "../../ui/download.js";

const OUTPUT_MAX = 100_000;

/** @type {Field} */
const PATH = { name: "path", label: "Path in the guest", required: true, hint: "It begins with a slash." };

/** The end of a command's output, and how it ended. @param {Response} response */
async function outputOf(response) {
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  const decoder = new TextDecoder();
  let output = "";
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const rows = (rest + part.value).split("\n");
    rest = rows.pop() ?? "";
    for (const { type, data = "", code, detail } of rows.filter(Boolean).map((row) => JSON.parse(row))) {
      if (type === "exited") return { output, end: `It ended with the exit code ${code}.` };
      if (type === "lost") return { output, end: `It may still run: ${detail}.` };
      const bytes = Uint8Array.from(atob(data), (byte) => byte.charCodeAt(0));
      output = (output + decoder.decode(bytes, { stream: true })).slice(-OUTPUT_MAX);
    }
  }
  return { output, end: "The connection was closed before it ended." };
}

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
      const body = JSON.stringify({ command: ["sh", "-c", command] });
      const init = { method: "POST", body, headers: { "content-type": "application/json" }, signal: ending.signal };
      const { output, end } = await outputOf(await request(`/vms/${vm.id}/exec`, init));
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
