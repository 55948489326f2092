// Downloads a disk as one file.
import { query } from "../logic/addresses.js";
import { missingRight } from "../logic/rights.js";
import { store } from "../store/store.js";
import { ask, optionsOf } from "../ui/dialog.js";
import { download } from "../ui/download.js";

/**
 * @param {string} name of the file, without its extension
 * @param {string} path of the VM or the unused disk in the API
 * @param {"operator" | "admin"} right
 * @param {string} node that has the disk
 * @param {string} [disk]
 * @returns {Action}
 */
export const exportDisk = (name, path, right, node, disk = "") => ({
  label: "Export…",
  name: `Export ${name}`,
  reason:
    missingRight(store.session, right) ||
    (store.nodes.some((one) => one.name === node && !one.alive) ? `The disk is on ${node}, which is silent.` : ""),
  run: () =>
    ask({
      title: "Export the disk",
      text: "Your browser downloads it as one file. A raw file is as large as the whole disk. If the download fails, the browser says so.",
      fields: [{ name: "format", kind: "select", label: "Format", options: optionsOf(["qcow2", "raw"]) }],
      submit: "Download",
      run: async ({ format }) => download(`${name}.${format}`, `/api/v1${path}/export${query({ disk, format })}`),
    }),
});
