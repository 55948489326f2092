// The form for a new VM. The server checks it and chooses a node while the user types.
import Alpine from "@alpinejs/csp";
import { problemOf, send } from "../../api/client.js";
import { count, moment, sentence, size } from "../../logic/format.js";
import { labelsText } from "../../logic/labels.js";
import { isAboutUserData, userDataNotes } from "../../logic/notes.js";
import { asCommand, asFile } from "../../logic/recipe.js";
import { recall, remember } from "../../store/preferences.js";
import { go, route } from "../../store/route.js";
import { hosts, putVm, store, whyNoChange } from "../../store/store.js";
import { trial } from "../../store/trial.js";
import { warnBeforeClosing } from "../../store/unsaved.js";
import { cloudConfigEditor, focusEditor } from "../../ui/editor.js";
import { view } from "../../ui/view.js";
import html from "./create.html";
import { emptyDraft, requestOf, SIZES } from "./draft.js";

/** More templates than this are offered in a select instead of side by side. */
const PICKS_MAX = 4;

/** It outlives the page, so that a visit to another page loses nothing. It may hold secrets, so it is never stored. */
const draft = Alpine.reactive(emptyDraft());
warnBeforeClosing(() => draft.text.trim() !== "");

const isIso = (/** @type {Api.Template} */ template) => template.versions[0]?.format === "iso";
const templates = () => store.templates.filter((template) => !isIso(template));
const newest = () => store.templates.find(({ name }) => name === draft.template)?.versions[0];
const request = () => requestOf(draft, newest()?.virtual_size ?? 0);

/** The request as a text, or the mistake in the form as a comment. */
function preview(/** @type {(vm: ReturnType<typeof request>) => string} */ write) {
  try {
    return write(request());
  } catch (error) {
    return `# ${problemOf(error).detail}`;
  }
}

/** @param {Api.Placement | undefined} placement */
function candidates(placement) {
  if (!placement) return [];
  const rows = hosts().map(({ name, capacity, reserved }) => {
    const refusal = placement.rejected?.find(({ node }) => node === name)?.reason;
    const unallocated = `${size(Math.max(0, (capacity.memory ?? 0) - (reserved.memory ?? 0)))} unallocated`;
    return { name, icon: refusal ? "no" : "ok", text: refusal ?? unallocated, isTaken: name === placement.node };
  });
  const relevant = draft.node ? rows.filter((row) => row.isTaken) : rows;
  return relevant.sort((a, b) => Number(b.isTaken) - Number(a.isTaken)).slice(0, 8);
}

export default view(html, (life) => {
  const sending = Alpine.reactive({ isBusy: false, problem: /** @type {Problem | undefined} */ (undefined) });
  draft.template = route.query.template ?? draft.template;
  draft.keys ||= recall("ssh-keys");
  draft.labels ||= labelsText(store.session?.scope ?? {});
  life.watch(templates, (all) => {
    if (!all.some(({ name }) => name === draft.template)) draft.template = all[0]?.name ?? "";
  });

  const key = () => (draft.template && !whyNoChange("vm") ? JSON.stringify(draft) : "");
  /** @type {import("../../store/resource.js").Resource<{placement: Api.Placement, warnings?: string[]}>} */
  const check = trial(life, key, async () => send("POST", "/vms?dry_run=true", request()));
  life.watch(key, () => Object.assign(sending, { problem: undefined }));
  const problem = () => sending.problem ?? check.problem;
  const notes = () => userDataNotes(check.value?.warnings ?? [], problem());
  const obstacle = () => whyNoChange("vm") || (draft.template ? "" : "Add a template first.");

  async function submit() {
    if (sending.isBusy || obstacle()) return;
    sending.isBusy = true;
    try {
      const { vm } = await send("POST", "/vms", request());
      remember("ssh-keys", draft.keys);
      Object.assign(draft, emptyDraft());
      putVm(vm);
      go(`/vms/${vm.name}`);
    } catch (error) {
      sending.problem = problemOf(error);
      if (notes().some((note) => note.isError)) focusEditor(life.root);
      else requestAnimationFrame(() => life.root.querySelector("[role=alert]")?.scrollIntoView({ block: "center" }));
    }
    sending.isBusy = false;
  }

  /** @param {(node: ClusterNode) => string[]} names */
  const offered = (names) => [
    ...new Set(store.nodes.filter(({ name }) => !draft.node || name === draft.node).flatMap(names)),
  ];

  return {
    store,
    hosts,
    draft,
    check,
    sending,
    submit,
    obstacle,
    templates,
    sizes: SIZES,
    editor: cloudConfigEditor(draft, notes),
    hasPicks: () => templates().length <= PICKS_MAX,
    isos: () => store.templates.filter(isIso),
    pools: () =>
      [...new Set([...offered((node) => node.pools.map(({ name }) => name)), draft.pool])].filter(
        (name) => name && name !== "default",
      ),
    bridges: () => [...new Set([...offered((node) => node.bridges), ...draft.bridges])],
    templateText: (/** @type {Api.Template} */ { versions: [version] }) =>
      `${moment(version?.added_at, store.now)}, on ${count(version?.nodes?.length ?? 0, "node")}`,
    nameHint: () =>
      draft.name.trim()
        ? `Other guests reach it as ${draft.name.trim()}.${store.net?.domain ?? ""}`
        : "Without a name, it gets a generated one.",
    errorOf: (/** @type {string[]} */ ...fields) =>
      (problem()?.errors ?? [])
        .filter(({ field }) => fields.includes(field))
        .map(({ field, message }) => `${field}: ${message}`)
        .join("; "),
    warnings: () => (check.value?.warnings ?? []).filter((warning) => !isAboutUserData(warning)),
    placementReason: () => sentence(check.value?.placement.reason ?? ""),
    candidates: () => candidates(check.value?.placement),
    command: () => preview(asCommand),
    file: () => preview((vm) => asFile({ ...vm, name: vm.name ?? "my-vm" })),
    addDisk: () =>
      draft.disks.push({ name: draft.disks.length ? `data${draft.disks.length + 1}` : "data", size: "10G" }),
  };
});
