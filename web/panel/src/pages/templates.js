// The cluster's templates, and the catalog from which more can be added.
import { addFromCatalog, downloadImage, refreshTemplate, uploadImage } from "../actions/templates.js";
import { vmsWith } from "../logic/addresses.js";
import { count, moment, size } from "../logic/format.js";
import { resource } from "../store/resource.js";
import { store } from "../store/store.js";
import { table } from "../ui/table.js";
import { runningTasks, taskSummary } from "../ui/task-list.js";
import { view } from "../ui/view.js";
import html from "./templates.html";

/** @param {string} name @returns {Piece | undefined} */
function download(name) {
  const task = runningTasks().find(({ object }) => object === `template/${name}`);
  return task && taskSummary({ ...task, title: "Downloading" });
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
  const catalog = resource(life, () => "/catalog", { followsChanges: false });
  const isAdded = (/** @type {Api.CatalogEntry} */ entry) => store.templates.some(({ name }) => name === entry.name);
  return {
    catalog,
    templates,
    actions: () => [downloadImage(), uploadImage()],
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
      actions: (entry) => (isAdded(entry) ? [] : [addFromCatalog(entry)]),
    }),
  };
});
