// The cluster's templates, and the catalog from which more can be added.
import {
  addFromCatalog,
  downloadImage,
  filled,
  refreshTemplate,
  SUMS,
  systemFields,
  uploadImage,
} from "../actions/templates.js";
import { send } from "../api/client.js";
import { vmsWith } from "../logic/addresses.js";
import { count, moment, size } from "../logic/format.js";
import { enqueue } from "../store/queue.js";
import { resource } from "../store/resource.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { runningTasks, taskSummary } from "../ui/task-list.js";
import { view } from "../ui/view.js";
import html from "./templates.html";

/** @param {string} name @returns {Piece | undefined} */
function download(name) {
  const task = runningTasks().find(({ object }) => object === `template/${name}`);
  return task && taskSummary({ ...task, title: task.kind === "build" ? "Building" : "Downloading" });
}

/** @returns {Action} */
function deleteUnused() {
  const unused = store.templates.flatMap(({ versions }) =>
    versions.slice(1).filter(({ vms, reserved_until = "" }) => !vms && !(Date.parse(reserved_until) > store.now)),
  );
  /** @param {Api.TemplateVersion} version */
  const title = ({ template, version }) => `${template}@${version.slice(0, 8)}`;
  /** @type {Dialog} */
  const dialog = {
    title: `Delete ${count(unused.length, "unused version")}?`,
    text: "No VM uses them, and each template keeps its newest version.",
    lines: unused.map((version) => [title(version), size(version.size)]),
    confirm: String(unused.length),
    submit: "Delete them",
    risk: true,
    run() {
      for (const one of unused)
        enqueue(`Delete ${title(one)}`, () =>
          send("DELETE", `/templates/${one.template}?version=${one.version}`).then(() => "Deleted."),
        );
    },
  };
  const reason = whyNoChange("operator") || (unused.length ? "" : "No template has an older version that is unused.");
  return { label: "Delete unused versions…", reason, run: () => ask(dialog) };
}

/** @type {Dialog} */
const NEW_ENTRY = {
  title: "Add an entry to the catalog",
  text: "It replaces an entry with the same name, for example to use a mirror.",
  fields: [
    { name: "name", label: "Name", required: true },
    { name: "url", label: "URL", required: true, hint: "A * in the file's name stands for the highest version." },
    SUMS,
    { name: "title", label: "Title", isRare: true },
    ...systemFields(),
  ],
  submit: "Add the entry",
  run: ({ name, ...rest }) => send("PUT", `/catalog/${encodeURIComponent(name)}`, filled(rest)),
};

/** @param {Api.CatalogEntry} entry @returns {Action} */
function deleteEntry({ name }) {
  /** @type {Dialog} */
  const dialog = {
    title: `Delete the entry ${name}?`,
    text: "Its templates stay.",
    submit: "Delete the entry",
    run: () => send("DELETE", `/catalog/${name}`),
  };
  return {
    label: "Delete…",
    name: `Delete the entry ${name}`,
    reason: whyNoChange("operator"),
    run: () => ask(dialog),
  };
}

const templates = table({
  caption: "Templates",
  empty: "There are no templates yet. Add one from the catalog below.",
  rows: () => store.templates,
  key: (template) => template.name,
  columns: [
    { title: "Name", cell: ({ name }) => ({ text: name, href: `/templates/${name}` }) },
    {
      title: "Newest version",
      cell: ({ name, versions }) => download(name) ?? moment(versions[0]?.added_at, store.now),
    },
    { title: "Format", class: "mid", cell: ({ versions }) => versions[0]?.format },
    { title: "Size", class: "num", cell: ({ versions }) => size(versions[0]?.size) },
    { title: "Versions", class: "num drop", cell: ({ versions }) => versions.length },
    {
      title: "Stored on",
      class: "num mid",
      cell: ({ versions }) => `${versions[0]?.nodes?.length ?? 0} of ${count(store.nodes.length, "node")}`,
    },
    {
      title: "Used by",
      class: "num",
      cell: ({ name, versions }) => ({
        text: count(
          versions.reduce((sum, { vms }) => sum + vms, 0),
          "VM",
        ),
        href: vmsWith("template", name),
      }),
    },
  ],
  actions: (template) => (template.upstream ? [refreshTemplate(template)] : []),
});

export default view(html, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.CatalogEntry[]>} */
  const catalog = resource(life, () => "/catalog");
  const isAdded = (/** @type {Api.CatalogEntry} */ entry) => store.templates.some(({ name }) => name === entry.name);
  return {
    catalog,
    templates,
    actions: () => [deleteUnused(), downloadImage(), uploadImage()],
    addEntry: () => ({ label: "Add an entry…", reason: whyNoChange("operator"), run: () => ask(NEW_ENTRY) }),
    entries: table({
      caption: "Catalog",
      empty: "The catalog has no images for the instruction sets of these nodes.",
      rows: () => catalog.value?.filter((entry) => entry.usable),
      key: ({ name, arch }) => `${name} ${arch}`,
      columns: [
        { title: "Name", cell: (entry) => entry.name },
        { title: "System", cell: (entry) => entry.title },
        { title: "Instruction set", class: "mid", cell: (entry) => entry.arch },
        { title: "Smallest disk", class: "num drop", cell: (entry) => size(entry.least_disk) },
        { title: "State", class: "lead", cell: (entry) => download(entry.name) ?? (isAdded(entry) ? "Added" : "") },
      ],
      actions: (entry) => [
        ...(isAdded(entry) ? [] : [addFromCatalog(entry)]),
        ...(entry.origin === "cluster" ? [deleteEntry(entry)] : []),
      ],
    }),
  };
});
