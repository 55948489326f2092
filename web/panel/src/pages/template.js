// One template: its versions, the VMs that use them, and its settings.
import { filled, refreshTemplate, systemFields, uploadImage } from "../actions/templates.js";
import { send } from "../api/client.js";
import { count, moment, size } from "../logic/format.js";
import { isForApps } from "../logic/templates.js";
import { go, route } from "../store/route.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { factList } from "../ui/lists.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./template.html";

/** A row links to this many of its VMs. */
const USERS_MAX = 5;

const template = () => store.templates.find(({ name }) => name === route.parts[1]);

/** @param {Api.TemplateVersion} version @returns {Cell} */
function users({ version, vms }) {
  const named = store.vms
    .filter((vm) => vm.template.name === route.parts[1] && vm.template.version === version)
    .slice(0, USERS_MAX);
  if (!named.length) return vms ? count(vms, "VM") : "No VM";
  const links = named.map(({ name }, index) => [index ? ", " : "", { text: name, href: `/vms/${name}` }]);
  return [links, vms > named.length ? ` and ${vms - named.length} more` : ""];
}

/** Deletes one version, or all. @param {Api.Template} template @param {Api.TemplateVersion} [only] @returns {Action} */
function remove({ name, versions }, only) {
  const what = only ? `version ${only.version.slice(0, 8)}` : name;
  const vms = (only ? [only] : versions).reduce((sum, version) => sum + version.vms, 0);
  /** @type {Dialog} */
  const dialog = {
    title: `Delete ${what}?`,
    text: `${only ? "Its image is" : `The images of ${count(versions.length, "version")} are`} deleted from all nodes.`,
    confirm: name,
    submit: `Delete ${what}`,
    cancel: "Keep it",
    risk: true,
    async run() {
      await send("DELETE", `/templates/${name}${only ? `?version=${only.version}` : ""}`);
      if (!only || versions.length === 1) go("/templates");
    },
  };
  const reason = whyNoChange("operator") || (vms ? `It is used by ${count(vms, "VM")}.` : "");
  return { label: "Delete…", name: `Delete ${what}`, risk: true, reason, run: () => ask(dialog) };
}

/** @param {Api.Template} template @param {Api.TemplateVersion} version @returns {Action} */
function makeNewest({ name }, { version }) {
  return {
    label: "Use for new VMs",
    reason: whyNoChange("operator"),
    run: () => send("PATCH", `/templates/${name}`, { version, newest: true }),
  };
}

/** @param {Api.TemplateVersion} version @returns {Action} */
function editSystem(version) {
  /** @type {Dialog} */
  const dialog = {
    title: `The system in version ${version.version.slice(0, 8)}`,
    text: "An empty field stays as it is.",
    fields: systemFields(version),
    submit: "Save",
    run: (values) => send("PATCH", `/templates/${version.template}`, { ...filled(values), version: version.version }),
  };
  return { label: "System…", name: dialog.title, reason: whyNoChange("operator"), run: () => ask(dialog) };
}

/** @param {Api.Template} template @returns {Action} */
function editSettings({ name, keep, manual_refresh }) {
  /** @type {Dialog} */
  const dialog = {
    title: `Settings of ${name}`,
    fields: [
      {
        name: "keep",
        kind: "number",
        label: "Versions to keep",
        value: String(keep ?? ""),
        hint: "Older ones are deleted when no VM uses them. Empty keeps all.",
      },
      { name: "manual", kind: "check", label: "Refresh it only on request", value: manual_refresh ? "yes" : "" },
    ],
    submit: "Save",
    run: (values) =>
      send("PUT", `/templates/${name}/settings`, {
        keep: values.keep ? Number(values.keep) : undefined,
        manual_refresh: Boolean(values.manual),
      }),
  };
  return { label: "Edit…", reason: whyNoChange("operator"), run: () => ask(dialog) };
}

export default view(html, () => ({
  route,
  template,
  isForApps,
  editSettings,
  actions: (/** @type {Api.Template} */ shown) => [refreshTemplate(shown), uploadImage(shown.name), remove(shown)],
  versions: table({
    caption: "Versions",
    rows: () => template()?.versions,
    key: ({ version }) => version,
    columns: [
      { title: "Version", cell: ({ version }) => ({ text: version.slice(0, 8), class: "mono" }) },
      { title: "Added", cell: (version) => moment(version.added_at, store.now) },
      { title: "Size", class: "num", cell: (version) => size(version.size) },
      { title: "Stored on", class: "mid", cell: (version) => version.nodes?.join(", ") || undefined },
      { title: "Used by", cell: users },
    ],
    actions(version) {
      const shown = template();
      if (!shown) return [];
      return [
        ...(shown.versions[0].version === version.version ? [] : [makeNewest(shown, version)]),
        editSystem(version),
        remove(shown, version),
      ];
    },
  }),
  facts: factList(() => [
    ["Source", template()?.upstream ?? "No URL"],
    ["Refreshed", template()?.upstream ? (template()?.manual_refresh ? "On request" : "Automatically") : ""],
    ["Versions kept", template()?.keep ?? "All"],
    ["Format", template()?.versions[0]?.format],
    ["Smallest disk", template()?.versions[0]?.format === "iso" ? "" : size(template()?.versions[0]?.virtual_size)],
    ["Default user", template()?.versions[0]?.user ?? ""],
    ["Instruction set", template()?.versions[0]?.arch ?? ""],
    ["Firmware", template()?.versions[0]?.firmware?.toUpperCase() ?? ""],
  ]),
}));
