// Imports: uploaded files of other hypervisors, and the libvirt domains of a node. Each shows its plan first.
import Alpine from "@alpinejs/csp";
import { send, upload } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { capitalized, size, sizeOf } from "../logic/format.js";
import { LABELS_HINT, lines, parseLabels } from "../logic/labels.js";
import { missingRight } from "../logic/rights.js";
import { plainField } from "../logic/setting-fields.js";
import { sizeIn } from "../logic/splits.js";
import { recall, remember } from "../store/preferences.js";
import { enqueue } from "../store/queue.js";
import { resource } from "../store/resource.js";
import { route } from "../store/route.js";
import { hosts, putVm, store, whyNoChange } from "../store/store.js";
import { ask, openDialog, optionsOf, perform } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./import.html";

/** The files of one VM on the node, and what the user has chosen. @typedef {{names: string, at: number, size: number, ids: string[], values: Record<string, string>}} Upload */

/** How long the node keeps an upload. */
const KEPT_FOR = 6 * 3600_000;

/** @type {Upload[]} */
const earlier = JSON.parse(recall("uploads") || "[]");
/** It outlives the page, because uploads take long. */
const state = Alpine.reactive({ node: "", uploads: earlier.filter(({ at }) => Date.now() - at < KEPT_FOR) });
Alpine.effect(() => remember("uploads", JSON.stringify(state.uploads)));

/** @param {string} title @param {readonly string[]} texts @param {string} [shape] @returns {[Cell, Cell][]} */
const titled = (title, texts, shape) => texts.map((text, index) => [index ? "" : { text: title, shape }, text]);

/** @param {Upload} files @returns {object} */
function requestOf({ ids, values: { without = "", bridges = "", labels = "", cpus, stopped, ...texts } }) {
  const words = (/** @type {string} */ text) => lines(text.replaceAll(",", "\n"));
  const choices = {
    ...Object.fromEntries(Object.entries(texts).filter(([, text]) => text)),
    cpus: cpus ? Number(cpus) : undefined,
    bridges: words(bridges),
    labels: parseLabels(labels),
    stopped: Boolean(stopped),
  };
  return { uploads: ids, without_disks: words(without), choices };
}

/** @param {Upload} files */
function askForChoices(files) {
  const own = { value: "", label: "As the files say" };
  const hardware = store.settings
    .filter(({ name }) => ["firmware", "disk_bus", "card_model"].includes(name))
    .map((setting) => plainField(setting, ""))
    .map((field) => ({ ...field, options: [own, ...(field.options ?? [])] }));
  const nodes = [{ value: "", label: "Anywhere" }, ...optionsOf(hosts().map(({ name }) => name))];
  /** @type {Field[]} */
  const fields = [
    { name: "name", label: "Name" },
    { name: "cpus", kind: "number", label: "CPUs" },
    { name: "memory", label: "Memory", split: sizeIn("G") },
    { name: "node", kind: "select", label: "Node", options: nodes },
    { name: "bridges", label: "Bridges", hint: "One for each network card that it keeps, separated by commas." },
    { name: "stopped", kind: "check", label: "Leave it stopped" },
    ...hardware,
    { name: "pool", label: "Pool", isRare: true },
    { name: "boot_disk", label: "Disk to boot from", isRare: true },
    { name: "without", label: "Disks to leave out", hint: "Separated by commas.", isRare: true },
    { name: "labels", kind: "lines", label: "Labels", hint: LABELS_HINT, isRare: true },
  ];
  ask({
    title: `Choices for ${files.names}`,
    text: "What you leave empty comes from the files.",
    fields: fields.map((field) => ({ ...field, value: files.values[field.name] })),
    submit: "Show the plan",
    run: (values) => showPlan(Object.assign(files, { values })),
  });
}

/** @param {Upload} files */
function forget(files) {
  state.uploads = state.uploads.filter(({ ids }) => ids[0] !== files.ids[0]);
}

/** @param {Upload} files */
async function showPlan(files) {
  const request = requestOf(files);
  /** @type {Api.ImportPlan} */
  const { vm, parts, obstacle } = await send("POST", "/imports/uploads/plan", request);
  const notes = parts.find(({ title }) => title === "notes")?.lines ?? [];
  const rest = parts.filter(({ title }) => title !== "notes");
  const title = (/** @type {string} */ text) => (text === "cpus" ? "CPUs" : capitalized(text));
  async function run() {
    forget(files);
    const created = await send("POST", "/imports/uploads/import", request).catch((error) => {
      state.uploads.push(files);
      throw error;
    });
    putVm(created);
    return `${created.name} is on ${created.node}.`;
  }
  ask({
    title: `Import ${vm.name}?`,
    lines: [...titled("Note", notes, "warn"), ...rest.flatMap((part) => titled(title(part.title), part.lines))],
    isPlan: true,
    action: { label: "Change…", run: () => askForChoices(files) },
    problem: obstacle,
    submit: obstacle ? undefined : "Import",
    run: () => enqueue(`Import ${vm.name}`, run),
  });
}

/** @param {readonly string[]} ids */
const deleteUploads = (ids) => Promise.all(ids.map((id) => send("DELETE", `/imports/uploads/${id}`)));

/** @param {File[]} chosen */
function sendFiles(chosen) {
  const names = chosen.map(({ name }) => name).join(", ");
  const total = chosen.reduce((sum, file) => sum + file.size, 0);
  enqueue(`Upload ${names}`, async (job) => {
    const cancelling = new AbortController();
    job.cancel = () => cancelling.abort();
    /** @type {Upload} */
    const files = Alpine.reactive({ names, at: Date.now(), size: 0, ids: [], values: {} });
    try {
      for (const file of chosen) {
        const report = (/** @type {number} */ sent) =>
          Object.assign(job, { progress: (files.size + sent) / total, detail: sizeOf(files.size + sent, total) });
        const target = query({ file: file.name, length: String(file.size) });
        files.ids.push((await upload("POST", `/imports/uploads${target}`, file, report, cancelling.signal)).id);
        files.size += file.size;
      }
    } catch (error) {
      // The node deletes by itself what this cannot.
      await Promise.allSettled([deleteUploads(files.ids)]);
      throw error;
    }
    state.uploads.push(files);
    if (route.parts[0] === "import" && !openDialog()) perform({ label: "Show the plan", run: () => showPlan(files) });
    return "Uploaded. Its plan is on the page Import.";
  });
}

/** @type {Dialog} */
const UPLOAD = {
  title: "Upload the files of a VM",
  text: "The upload needs this browser tab. The node keeps the files for six hours.",
  fields: [
    {
      name: "files",
      kind: "file",
      isMultiple: true,
      label: "Files",
      required: true,
      hint: "With an .ovf, a .conf or a vmdk's descriptor, choose its disks too.",
    },
  ],
  submit: "Upload",
  run: (_, form) => sendFiles(/** @type {File[]} */ (form.getAll("files"))),
};

/** @param {Api.Domain} domain */
function askToTakeOver({ name, node, uuid, vm, disks, changes, losses, obstacles }) {
  ask({
    title: `Import ${name}?`,
    lines: [
      ...titled("Prevents it", obstacles, "failed"),
      ...titled("Loses", losses, "warn"),
      ...titled("Changes", changes),
      ...titled("Disks", disks),
    ],
    isPlan: true,
    fields: obstacles.length ? [] : [{ name: "name", label: "Name of the VM", value: vm, required: true }],
    submit: obstacles.length ? undefined : "Import",
    run: async (values) => putVm(await send("POST", `/domains/${node}/${uuid}/import${query(values)}`)),
  });
}

export default view(html, (life) => {
  const refusal = missingRight(store.session, "admin");
  state.node ||= hosts()[0]?.name ?? "";
  /** @type {import("../store/resource.js").Resource<Api.Domain[]>} */
  const domains = resource(life, () => (refusal ? "" : `/domains${query({ node: state.node })}`));
  return {
    state,
    hosts,
    refusal,
    domains,
    upload: () => ({ label: "Upload…", reason: whyNoChange("operator"), run: () => ask(UPLOAD) }),
    uploads: table({
      caption: "Uploaded files",
      rows: () => state.uploads,
      key: ({ ids }) => ids[0],
      columns: [
        { title: "Files", cell: (files) => files.names },
        { title: "Size", class: "num", cell: (files) => size(files.size) },
      ],
      actions: (files) => [
        { label: "Show the plan…", run: () => showPlan(files) },
        { label: "Choices…", run: () => askForChoices(files) },
        { label: "Discard", run: () => deleteUploads(files.ids).then(() => forget(files)) },
      ],
    }),
    domainTable: table({
      caption: "Domains",
      empty: "libvirt has no other domains on this node.",
      rows: () => domains.value?.filter(({ node }) => node === state.node),
      key: (domain) => domain.uuid,
      columns: [
        { title: "Name", cell: (domain) => domain.name },
        { title: "State", class: "lead", cell: ({ running }) => (running ? "Running" : "Off") },
        { title: "CPUs", class: "num", isLabelled: true, cell: (domain) => domain.cpus },
        { title: "Memory", class: "num", cell: (domain) => size(domain.memory) },
      ],
      actions: (domain) => [
        {
          label: "Import…",
          name: `Import ${domain.name}`,
          reason: whyNoChange("admin"),
          run: () => askToTakeOver(domain),
        },
      ],
    }),
  };
});
