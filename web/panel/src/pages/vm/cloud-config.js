// Edits the cloud-config and the SSH keys of a VM.
import Alpine from "@alpinejs/csp";
import { problemOf, read, send } from "../../api/client.js";
import { query } from "../../logic/addresses.js";
import { hasPrivateKey, publicKeys } from "../../logic/keys.js";
import { isAboutUserData, userDataNotes } from "../../logic/notes.js";
import { missingRight } from "../../logic/rights.js";
import { resource } from "../../store/resource.js";
import { store, whyNoChange } from "../../store/store.js";
import { trial } from "../../store/trial.js";
import { warnBeforeClosing } from "../../store/unsaved.js";
import { cloudInitFields } from "../../ui/cloud-init-fields.js";
import { cloudConfigEditor, focusEditor } from "../../ui/editor.js";
import { view } from "../../ui/view.js";
import html from "./cloud-config.html";

/** `base` is the stored document from which the edit began. @typedef {{text: string, keys: string, network: string, datasource: string, imds: string, base?: Api.CloudInit}} Draft */

/** By the VM's id. They outlive the tab, so that no text is lost. @type {Map<string, Draft>} */
const drafts = new Map();

/** @param {Api.CloudInit | undefined} stored */
const fieldsOf = (stored) => ({
  text: typeof stored?.user_data === "string" ? stored.user_data : "",
  keys: (stored?.ssh_keys ?? []).join("\n"),
  network: typeof stored?.network_config === "string" ? stored.network_config : "",
  datasource: stored?.datasource ?? "no_cloud",
  imds: stored?.imds ?? "any",
});
/** @param {Draft} draft */
const edited = ({ text, keys, network, datasource, imds }) => JSON.stringify({ text, keys, network, datasource, imds });
/** @param {Draft} draft */
const isEdited = (draft) => edited(draft) !== edited(fieldsOf(draft.base));
/** @param {Draft} draft */
const isBinary = ({ base }) => typeof base?.user_data === "object" && base.user_data !== null;

warnBeforeClosing(() => [...drafts.values()].some(isEdited));

/** The whole document, because PUT replaces it. @param {Draft} draft */
function documentOf(draft) {
  const text = draft.text.trim() ? draft.text : undefined;
  const isSameNetwork = draft.network === fieldsOf(draft.base).network;
  return {
    user_data: isBinary(draft) ? draft.base?.user_data : text,
    network_config: isSameNetwork ? draft.base?.network_config : draft.network.trim() ? draft.network : undefined,
    ssh_keys: publicKeys(draft.keys),
    datasource: draft.datasource,
    imds: draft.imds,
  };
}

/** @param {() => Vm} vm */
export function cloudConfigTab(vm) {
  return view(html, (life) => {
    const refusal = missingRight(store.session, "vm");
    const path = () => `/vms/${vm().id}/cloud-init`;
    /** @type {Draft} */
    const draft = drafts.get(vm().id) ?? Alpine.reactive(fieldsOf(undefined));
    drafts.set(vm().id, draft);
    const form = Alpine.reactive({
      rerun: false,
      isBusy: false,
      result: "",
      problem: /** @type {Problem | undefined} */ (undefined),
    });
    /** @param {Api.CloudInit | undefined} base */
    const beginFrom = (base) => Object.assign(draft, { base, ...fieldsOf(base) });

    /** @type {import("../../store/resource.js").Resource<Api.CloudInit>} */
    const stored = resource(life, () => (refusal ? "" : path()));
    life.watch(
      () => JSON.stringify(stored.value),
      () => stored.value && !isEdited(draft) && beginFrom(stored.value),
    );
    const key = () => (draft.base && !whyNoChange("vm") ? edited(draft) : "");
    /** @type {import("../../store/resource.js").Resource<{warnings?: string[]}>} */
    const check = trial(life, key, async () =>
      send("PUT", `/vms/${vm().id}/cloud-init?dry_run=true`, documentOf(draft)),
    );
    life.watch(key, () => Object.assign(form, { problem: undefined }));
    const notes = () => userDataNotes(check.value?.warnings ?? [], form.problem ?? check.problem);

    async function save() {
      /** @type {Api.CloudInit} */
      const current = await read(path());
      if (JSON.stringify(current) !== JSON.stringify(draft.base)) {
        draft.base = current;
        throw new Error(
          "someone else has changed this configuration since you began; save again to replace their version",
        );
      }
      await send("PUT", path() + query({ rerun: form.rerun ? "true" : "" }), documentOf(draft));
      const sent = key();
      const saved = await read(path());
      if (sent === key()) beginFrom(saved);
      else draft.base = saved;
      return form.rerun
        ? "Saved. cloud-init runs again at the next boot."
        : "Saved. Modules that run at every boot apply it at the next one.";
    }

    async function submit() {
      if (form.isBusy || whyNoChange("vm")) return;
      Object.assign(form, { isBusy: true, result: "", problem: undefined });
      try {
        form.result = await save();
      } catch (error) {
        form.problem = problemOf(error);
        if (notes().some((note) => note.isError)) focusEditor(life.root);
      }
      form.isBusy = false;
    }

    return {
      refusal,
      draft,
      rare: cloudInitFields(draft),
      form,
      stored,
      submit,
      editor: cloudConfigEditor(draft, notes),
      obstacle: () => whyNoChange("vm"),
      isEdited: () => isEdited(draft),
      isBinary: () => isBinary(draft),
      discard: () => beginFrom(stored.value),
      keyWarning: () =>
        hasPrivateKey(draft.keys)
          ? "This is a private key. It is not sent."
          : (check.value?.warnings ?? []).filter((text) => !isAboutUserData(text)).join(" "),
    };
  });
}
