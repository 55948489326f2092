// Lists, creates, changes and deletes the objects of any kind. Every change shows its dry run first.
import { ApiError, problemOf, read, send } from "../api/client.js";
import { localTimes, sentence, word } from "../logic/format.js";
import { descriptionOf, differenceOf, documentOf, formOf, labelOf, summaryOf } from "../logic/objects.js";
import { resource } from "../store/resource.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./objects.html";

/** @param {Api.ObjectKind} kind @param {{name: string}} object */
const titleOf = ({ title, keys }, { name }) => (keys.length ? `${title}: ${name}` : title);

/** @param {Api.ObjectKind} kind @param {Api.ClusterObject} object */
const pathOf = ({ kind }, { name }) => `/objects/${kind}/${encodeURIComponent(name)}`;

/**
 * Waits for a change, and shows the notes that its dry run did not have.
 * @param {Promise<Api.ObjectChange>} request @param {Api.ObjectChange} tried
 * @param {string} remedy for a stale revision, because that of the server is for programs
 */
async function finish(request, tried, remedy) {
  const done = await request.catch((error) => {
    const problem = problemOf(error);
    if (problem.code !== "stale") throw error;
    throw new ApiError({ ...problem, detail: "it was changed elsewhere in the meantime, so nothing was done", remedy });
  });
  const notes = done.notes.filter((note) => !tried.notes.includes(note));
  if (notes.length) ask({ title: "The change was made", text: notes.map(sentence).join(" ") });
}

/** Only the server can derive the name of a new object, which the other route needs. @param {Api.ObjectKind} kind @param {Api.ObjectBatch} batch */
async function create({ kind }, batch, query = "") {
  /** @type {Api.ObjectChanges} */
  const { changes } = await send("POST", `/objects/${kind}${query}`, batch);
  if (changes[0].problem) throw new ApiError(changes[0].problem);
  return changes[0];
}

/** @param {Api.ObjectKind} kind @param {Api.ClusterObject} [object] */
export function askToSave(kind, object) {
  const { fields, changes } = formOf(kind, object);
  ask({
    title: object ? titleOf(kind, object) : `${kind.title}: new`,
    text: descriptionOf(kind),
    fields,
    submit: "Save",
    async review(form) {
      const body = changes(form);
      /** @type {Api.ObjectChange} */
      const change = object
        ? await send("PUT", `${pathOf(kind, object)}?dry_run=true`, body)
        : await create(kind, { put: [body] }, "?dry_run=true");
      if (!object && change.revision) throw new Error(`“${change.name}” exists already; edit it instead`);
      if (object && change.action === "create") throw new Error("it was deleted in the meantime");
      if (change.action === "unchanged") throw new Error("nothing differs from the stored settings");
      if (object && change.revision !== object.revision)
        change.notes.push("It was changed elsewhere after this form was opened. Only the fields above are replaced.");
      // The revision of the dry run, so that the change is the one that was shown.
      const save = () =>
        object
          ? send("PUT", pathOf(kind, object), body, { revision: change.revision })
          : create(kind, { put: [body], revisions: { [change.name]: "" } });
      return {
        lines: [[word(change.action), titleOf(kind, change)], ...differenceOf(change)],
        risk: change.losses.length > 0,
        run: () => finish(save(), change, "show the changes again; what you typed is still here"),
      };
    },
  });
}

/** @param {Api.ObjectKind} kind @param {Api.ClusterObject} object */
async function askToDelete(kind, object) {
  /** @type {Api.ObjectChange} */
  const change = await send("DELETE", `${pathOf(kind, object)}?dry_run=true`);
  const lines = differenceOf(change);
  const remove = () => send("DELETE", pathOf(kind, object), undefined, { revision: change.revision });
  ask({
    title: `Delete “${titleOf(kind, object)}”?`,
    lines: lines.length ? lines : undefined,
    isPlan: true,
    confirm: change.losses.length ? "delete" : undefined,
    submit: "Delete",
    cancel: "Keep it",
    risk: true,
    run: () => finish(remove(), change, "close this dialog, and look at it again"),
  });
}

/** @param {Api.ObjectKind} kind @param {Api.ClusterObject} object */
const showDocument = (kind, object) =>
  ask({
    title: titleOf(kind, object),
    text: `A document for waifuctl apply.${object.secrets.length ? " It takes each secret from a variable of the environment." : ""}`,
    copies: [{ what: "document", text: documentOf(kind, object) }],
  });

/** @param {string} kind @returns {Promise<Api.ObjectKind>} */
export const readKind = async (kind) =>
  (await read("/objects")).find((/** @type {Api.ObjectKind} */ one) => one.kind === kind);

/** @param {Api.ObjectKind} kind */
export const whyUnchangeable = (kind) =>
  kind.may_change ? whyNoChange("vm") : "Your rights do not allow changing this.";

/** Opens the form of one object from another page. @param {string} kind @param {string} name */
export async function askToEdit(kind, name = "default") {
  askToSave(...(await Promise.all([readKind(kind), read(`/objects/${kind}/${encodeURIComponent(name)}`)])));
}

/** @param {string[][]} facts @returns {Cell} */
const factLines = (facts) => facts.map(([name, text]) => ({ text: `${labelOf(name)}: ${text}`, class: "reason" }));

/** @param {Api.ObjectKind} kind */
const section = (kind) =>
  view(html, (life) => {
    /** @type {import("../store/resource.js").Resource<Api.ClusterObject[]>} */
    const objects = resource(life, () => `/objects/${kind.kind}`);
    const reason = () => whyUnchangeable(kind);
    /** @param {Api.ClusterObject} object @returns {Action[]} */
    function actions(object) {
      const title = titleOf(kind, object);
      const remove = () => askToDelete(kind, object);
      return [
        { label: "Edit…", name: `Edit ${title}`, reason: reason(), run: () => askToSave(kind, object) },
        { label: "Document", name: `Document of ${title}`, run: () => showDocument(kind, object) },
        ...(kind.is_given ? [] : [{ label: "Delete…", name: `Delete ${title}`, reason: reason(), run: remove }]),
      ];
    }
    const verb = kind.keys.length ? "Add" : "Set up";
    return {
      kind,
      objects,
      description: descriptionOf(kind),
      mayAdd: () => !kind.is_given && (kind.keys.length > 0 || objects.value?.length === 0),
      add: () => ({ label: `${verb}…`, name: `${verb}: ${kind.title}`, reason: reason(), run: () => askToSave(kind) }),
      list: table({
        caption: kind.title,
        empty: kind.keys.length ? "None yet." : "Not set up.",
        rows: () => objects.value,
        key: ({ name }) => name,
        columns: [
          { title: "Name", cell: ({ name }) => (kind.keys.length ? name : kind.title) },
          { title: "Settings", cell: (object) => factLines(summaryOf(kind, object)) },
          {
            title: "Status",
            cell: ({ status }) =>
              factLines(Object.entries(status).map(([name, text]) => [name, localTimes(text, store.now)])),
          },
        ],
        actions,
      }),
    };
  });

const SECTIONS = `<div class="mild below" x-problem="kinds.problem"></div>
<p class="loading" :hidden="!!kinds.value">Loading…</p>
<p class="none-yet" :hidden="!kinds.value || shown().length > 0">There are no such settings, or your rights do not allow reading them.</p>
<template x-for="kind in shown()" :key="kind.kind"><div x-data="sectionOf(kind)"><div x-view="content"></div></div></template>`;

/** A section for each kind that the user may read. @param {(kind: string) => boolean} isWanted */
export const objectSections = (isWanted) =>
  view(SECTIONS, (life) => {
    /** @type {import("../store/resource.js").Resource<Api.ObjectKind[]>} */
    const kinds = resource(life, () => "/objects", { followsChanges: false });
    return {
      kinds,
      shown: () => kinds.value?.filter(({ kind, may_read }) => may_read && isWanted(kind)) ?? [],
      sectionOf: (/** @type {Api.ObjectKind} */ kind) => ({ content: section(kind) }),
    };
  });
