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
 * @param {string} [disk]
 * @returns {Action}
 */
export const exportDisk = (name, path, right, disk = "") => ({
  label: "Export…",
  name: `Export ${name}`,
  reason: missingRight(store.session, right),
  run: () =>
    ask({
      title: "Export the disk",
      text: "Your browser downloads it as one file. A raw file is as large as the whole disk. Tasks shows any failure.",
      fields: [{ name: "format", kind: "select", label: "Format", options: optionsOf(["qcow2", "raw"]) }],
      submit: "Download",
      run: async ({ format }) => download(`${name}.${format}`, `/api/v1${path}/export${query({ disk, format })}`),
    }),
});
