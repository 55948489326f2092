// Browsing the directories of a backup, and downloading files and directories.
import { request } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { shortId } from "../../logic/backups.js";
import { moment, size } from "../../logic/format.js";
import { ask } from "../../ui/dialog.js";
import { download, save } from "../../ui/download.js";

const ENTRIES_MAX = 200;
/** A smaller file passes through the page's memory, so that a refusal can be shown. The browser fetches larger ones. */
const IN_MEMORY_MAX = 64 * 2 ** 20;

/** @typedef {{backup: Api.Backup, disk: string, partition?: string, volume?: string}} FileSystem */

/** @param {FileSystem} system @param {"directory" | "file"} kind @param {string} path @param {{archive?: "true", itself?: "true"}} [flags] */
const addressOf = ({ backup, ...place }, kind, path, flags) =>
  `/backups/${backup.id}/${kind}${query({ path, ...place, ...flags })}`;

/** @param {Api.BackupEntry} entry */
function labelOf({ name, kind, size: bytes, mode, modified_at }) {
  const facts = [kind === "file" ? size(bytes) : kind, mode, modified_at && moment(modified_at, Date.now())];
  return kind === "directory" ? `${name}/` : `${name} (${facts.filter(Boolean).join(", ")})`;
}

/** @param {FileSystem} system @param {string} path @param {Api.BackupEntry} entry */
async function downloadFile(system, path, entry) {
  const address = addressOf(system, "file", path);
  if (entry.size > IN_MEMORY_MAX) download(entry.name, `/api/v1${address}`);
  else save(entry.name, await (await request(address, {})).blob());
}

/** What a path leads to, also through a link. @param {FileSystem} system @param {string} path @returns {Promise<Api.BackupEntry>} */
const entryAt = async (system, path) =>
  (await (await request(addressOf(system, "directory", path, { itself: "true" }), {})).json())[0];

/** @param {FileSystem} system @param {string} path @returns {Promise<void>} */
async function showDirectory(system, path) {
  // Not `read`, whose time limit is too short for a distant target.
  /** @type {Api.BackupEntry[]} */
  const entries = await (await request(addressOf(system, "directory", path), {})).json();
  entries.sort((a, b) => Number(b.kind === "directory") - Number(a.kind === "directory"));
  const parts = path.split("/").filter(Boolean);
  const parent = { label: "Parent directory", run: () => showDirectory(system, `/${parts.slice(0, -1).join("/")}`) };
  // The list of a file has only that file.
  if (entries.length === 1 && (await entryAt(system, path)).kind !== "directory") return parent.run();

  /** @param {Api.BackupEntry} entry @param {string} filter @returns {Action} */
  function open(entry, filter) {
    const inside = `/${[...parts, entry.name].join("/")}`;
    return {
      label: labelOf(entry),
      reason: entry.kind === "other" ? "Devices, pipes and sockets cannot be downloaded." : "",
      async run() {
        const target = entry.kind === "link" ? await entryAt(system, inside) : entry;
        if (target.kind === "directory") return showDirectory(system, inside);
        await downloadFile(system, inside, target);
        // A menu closes after its entry has run.
        show(filter);
      },
    };
  }

  /** @param {string} filter */
  function show(filter) {
    const matching = entries.filter(({ name }) => name.includes(filter));
    const more = matching.length - ENTRIES_MAX;
    const hint =
      more > 0 ? `${more} more entries are not shown; use the filter below.` : "Choose a file to download it.";
    const actions = matching.slice(0, ENTRIES_MAX).map((entry) => open(entry, filter));
    /** @type {Partial<Dialog>} */
    const search = {
      fields: [{ name: "filter", label: "Part of a name", value: filter }],
      submit: "Filter",
      run: (values) => show(values.filter),
    };
    ask({
      title: `/${parts.join("/")} in ${shortId(system.backup)}`,
      text: matching.length ? hint : "There are no entries.",
      action: {
        label: "Download this directory as .tar",
        run: () =>
          download(`${parts.at(-1) ?? "files"}.tar`, `/api/v1${addressOf(system, "file", path, { archive: "true" })}`),
      },
      menu: () => (parts.length ? [parent, ...actions] : actions),
      cancel: "Close",
      ...(entries.length > ENTRIES_MAX ? search : {}),
    });
  }
  show("");
}

/** @param {Api.Backup} backup */
export function askToBrowse(backup) {
  ask({
    title: `Files in the backup ${shortId(backup)}`,
    text: "With a file system other than ext4, the first directory takes some seconds.",
    fields: [
      { name: "path", label: "Directory", value: "/", required: true },
      { name: "disk", label: "Data disk", hint: "Optional. By default the root disk is opened." },
      {
        name: "volume",
        label: "Partition or volume",
        hint: "Optional: a number, a logical volume such as rl/home, or a subvolume such as 3/home. By default it is the one with /etc or /Windows.",
      },
    ],
    submit: "Open",
    run: ({ path, disk, volume }) =>
      showDirectory({ backup, disk, ...(/^\d+$/.test(volume) ? { partition: volume } : { volume }) }, path),
  });
}
