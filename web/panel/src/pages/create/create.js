// The form for a new VM. The server checks it and chooses a node while the user types.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../../api/client.js";
import { EXPIRES } from "../../logic/expiry.js";
import { count, moment, sentence, size } from "../../logic/format.js";
import { labelsText } from "../../logic/labels.js";
import { isAboutUserData, userDataNotes } from "../../logic/notes.js";
import { inWordsOf } from "../../logic/own-words.js";
import { hashOf } from "../../logic/password.js";
import { settingFields, settingText } from "../../logic/setting-fields.js";
import { choiceText, valueIn } from "../../logic/settings.js";
import { sizeIn } from "../../logic/splits.js";
import { isForApps, isIso, templateLabel } from "../../logic/templates.js";
import { recall, remember } from "../../store/preferences.js";
import { go, route } from "../../store/route.js";
import { hosts, store, whyNoChange } from "../../store/store.js";
import { trial } from "../../store/trial.js";
import { warnBeforeClosing } from "../../store/unsaved.js";
import { cloudConfigEditor, focusEditor } from "../../ui/editor.js";
import { fieldNames, withFields } from "../../ui/fields.js";
import { lazy } from "../../ui/lazy.js";
import { view } from "../../ui/view.js";
import html from "./create.html";
import { emptyDraft, requestOf, SIZES } from "./draft.js";
import { copiesOf, createAll, tryAll } from "./many.js";

/** More templates than this are offered in a select instead of side by side. */
const PICKS_MAX = 4;

/** It outlives the page, so that a visit to another page loses nothing. It may hold secrets, so it is never stored. */
const draft = Alpine.reactive(emptyDraft());
/** The fields that the page fills in by itself are no loss. */
const typed = (/** @type {object} */ fields) => JSON.stringify({ ...fields, template: "", keys: "", labels: "" });
warnBeforeClosing(() => typed(draft) !== typed(emptyDraft()));

/** The texts of the settings in the last dry run that left them to the cluster. @type {Record<string, string>} */
const usual = Alpine.reactive({});

/** These have fields further up. */
const PLACED = ["node_labels", "spread", "pool", "cluster_card"];
/** The fields that the page draws itself, for the texts of problems. */
const OWN_FIELDS = Object.entries({
  name: "Name",
  cpus: "CPUs",
  memory: "Memory",
  disk: "Root disk",
  disks: "Disks",
  ssh_keys: "SSH keys",
  node: "Node",
  node_labels: "It must have",
  spread: "Spread by",
  pool: "Pool",
  cd: "CD",
  address: "Address",
  forwards: "Forwarded ports",
  labels: "Labels",
}).map(([name, label]) => ({ name, label }));

const templates = () =>
  store.templates.filter((one) => !isForApps(one)).sort((a, b) => Number(isIso(a)) - Number(isIso(b)));
const chosen = () => store.templates.find(({ name }) => name === draft.template);
const installs = () => store.templates.some((template) => template.name === draft.template && isIso(template));

function request() {
  // An installer reads no cloud-init data.
  const given = installs() ? { ...draft, keys: "", password: "", cd: "" } : draft;
  return requestOf(given, installs() ? 0 : (chosen()?.versions[0]?.virtual_size ?? 0), store.settings, usual);
}

const requests = () => copiesOf(request(), draft.count);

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

/** The hardware that the dry run has made. @param {Api.PlacementPreview | undefined} plan */
function outcome(plan) {
  if (!plan?.hardware) return "";
  const { os, firmware = "bios", secure_boot, tpm, disk_bus = "virtio", card_model = "virtio" } = plan.hardware;
  const sizes = [
    count(plan.cpus ?? 0, "CPU"),
    `${size(plan.memory)} of memory`,
    `a ${disk_bus} disk of ${size(plan.disk)}`,
  ];
  const system = [
    os === "windows" && "hardware for Windows",
    choiceText(firmware),
    secure_boot && "Secure Boot",
    tpm && "a TPM",
  ];
  const all = [...sizes, `${card_model} cards`, ...system].filter((text) => typeof text === "string");
  return `It gets ${new Intl.ListFormat("en-GB").format(all)}.`;
}

export default view(withFields(html), (life) => {
  const sending = Alpine.reactive({ isBusy: false, problem: /** @type {Problem | undefined} */ (undefined) });
  draft.template = route.query.template ?? draft.template;
  draft.keys ||= recall("ssh-keys");
  draft.labels ||= labelsText(store.session?.scope ?? {});
  life.watch(templates, (all) => {
    if (!all.some(({ name }) => name === draft.template)) draft.template = all[0]?.name ?? "";
  });
  life.watch(chosen, (template) => {
    if (!template?.versions.some(({ version }) => version === draft.version)) draft.version = "";
  });
  /** @type {import("../../store/resource.js").Resource<string>} */
  const hashing = trial(
    life,
    () => draft.password,
    () => hashOf(draft.password),
  );
  life.watch(
    () => draft.password,
    () => Object.assign(draft, { hash: "" }),
  );
  life.watch(
    () => hashing.value,
    (hash = "") => Object.assign(draft, { hash }),
  );

  const key = () => (draft.template && !whyNoChange("vm") ? JSON.stringify(draft) : "");
  /** @type {import("../../store/resource.js").Resource<Api.PlacementPreview & {tried: string, nodes: string[]}>} */
  const check = trial(life, key, async () => {
    const tried = key();
    return { tried, ...(await tryAll(requests(), () => tried === key())) };
  });
  /** @param {Api.VmSetting} setting */
  const planned = (setting) => settingText(valueIn(setting, check.value?.hardware ?? {}));
  life.watch(
    () => check.value,
    (value) => {
      for (const setting of value ? store.settings : [])
        if (!(setting.name in draft.settings)) usual[setting.name] = planned(setting);
    },
  );
  life.watch(
    () => draft.bridges.length,
    (cards) => cards || ["vlans", "macs"].map((name) => delete draft.settings[name]),
  );
  life.watch(key, () => Object.assign(sending, { problem: undefined }));
  const problem = () => sending.problem ?? check.problem;
  const notes = () => userDataNotes(check.value?.warnings ?? [], problem());
  const obstacle = () => whyNoChange("vm") || (draft.template ? "" : "Add a template first.");

  function fields() {
    const nodes = hosts().filter(({ name }) => !draft.node || name === draft.node);
    const offer = { nodes, hosts: hosts(), vms: store.vms.map(({ name }) => name), bridges: draft.bridges, labels: [] };
    const settings = store.settings.filter(({ name }) => !PLACED.includes(name));
    /** @param {Api.VmSetting} setting */
    const textOf = (setting) => draft.settings[setting.name] ?? usual[setting.name] ?? settingText(setting.default);
    const plain = settingFields(settings, textOf, offer).map((field) => {
      const setting = settings.find(
        ({ name, choices }) => name === field.name && (choices.length || field.kind === "check"),
      );
      const gets =
        setting?.waits && check.value?.hardware && check.value.tried === key() ? planned(setting) : field.value;
      const isOpen = setting?.waits && check.problem && !(field.name in draft.settings);
      const other = gets === field.value ? "" : `Its system gets “${choiceText(gets || "no")}” all the same.`;
      const caution = isOpen ? "Its system may get something else." : other;
      return { ...field, caution, key: `${field.name} ${usual[field.name]} ${draft.bridges}` };
    });
    const growth = {
      name: "memory_max",
      label: "Memory can grow to",
      hint: "While the guest runs. Empty lets the cluster choose.",
    };
    const hint = "Optional. The VM is deleted after this time, such as 90m, 2h or 7d.";
    const expiry = { ...EXPIRES, hint, value: draft.expires };
    return [...plain, expiry, { ...growth, group: "Limits", value: draft.memoryMax, split: sizeIn("G") }];
  }

  async function submit() {
    if (sending.isBusy || obstacle()) return;
    sending.isBusy = true;
    try {
      if (draft.password) draft.hash ||= await hashOf(draft.password);
      const screen = installs() && draft.start ? "/screen" : "";
      const names = await createAll(requests());
      remember("ssh-keys", draft.keys);
      Object.assign(draft, emptyDraft());
      go(names.length > 1 ? "/vms" : `/vms/${names[0]}${screen}`);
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
    installs,
    templateLabel,
    rare: lazy(async () => (await import("../../ui/cloud-init-fields.js")).cloudInitFields(draft)),
    olderVersions: () => chosen()?.versions.slice(1) ?? [],
    versionText: (/** @type {Api.TemplateVersion} */ { version, added_at }) =>
      `${version.slice(0, 8)}, ${moment(added_at, store.now)}`,
    ...fieldNames(fields, problem, (name, text) => {
      if (name === "memory_max") draft.memoryMax = text;
      else if (name === "expires") draft.expires = text;
      else draft.settings[name] = text;
    }),
    hasClusterCard: () => draft.settings.cluster_card !== "",
    setClusterCard: (/** @type {boolean} */ has) => Object.assign(draft.settings, { cluster_card: settingText(has) }),
    outcome: () =>
      check.problem ? "Its size and hardware are shown as soon as it can be created." : outcome(check.value),
    loginWarning: () =>
      installs() || draft.keys.trim() || draft.password || /ssh_authorized_keys|ssh_import_id|passw/.test(draft.text)
        ? ""
        : "There is no SSH key and no password. Unless the image or the cluster's defaults have one, you cannot log in.",
    /** @param {Api.Template} template */
    templateText(template) {
      const [version] = template.versions;
      if (isIso(template)) return "Installer (ISO)";
      return `${moment(version?.added_at, store.now)}, on ${count(version?.nodes?.length ?? 0, "node")}`;
    },
    nameHint() {
      const name = draft.name.trim();
      if (!name) return "Without a name, it gets a generated one.";
      if (Number(draft.count) > 1) return `The VMs are named ${name}-1 to ${name}-${Number(draft.count)}.`;
      return `Other guests reach it as ${name}.${store.net?.domain ?? ""}`;
    },
    verdict() {
      const who = Number(draft.count) > 1 ? "They" : "It";
      if (check.value) return `${who} would run on ${check.value.nodes.join(", ")}`;
      return check.problem ? `${who} cannot be created like this` : "Placement";
    },
    worded: (/** @type {Problem | undefined} */ one) => one && inWordsOf(one, [...OWN_FIELDS, ...fields()]),
    errorOf: (/** @type {string[]} */ ...fields) =>
      (problem()?.errors ?? [])
        .filter(({ field }) => fields.includes(field))
        .map(({ field, message }) => `${OWN_FIELDS.find(({ name }) => name === field)?.label}: ${message}`)
        .join("; "),
    warnings: () => (check.value?.warnings ?? []).filter((warning) => !isAboutUserData(warning)),
    placementReason: () =>
      check.value?.placement.tie ? "No other node fits better." : sentence(check.value?.placement.reason ?? ""),
    candidates: () => candidates(check.value?.placement),
    same: lazy(async () => (await import("./same.js")).sameAsText(request, requests)),
    addDisk: () =>
      draft.disks.push({ name: draft.disks.length ? `data${draft.disks.length + 1}` : "data", size: "10" }),
  };
});
