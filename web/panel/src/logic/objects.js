// The form, the difference and the document of an object. All follow from the JSON Schema of its kind: no kind is named here.
import { count, sentence, word } from "./format.js";
import { LABELS_HINT, labelsText, lines, parseLabels } from "./labels.js";
import { yamlValue } from "./recipe.js";
import { choices, zonePicker } from "./splits.js";

/**
 * @typedef {object} Schema
 * @property {string | string[]} [type]
 * @property {string} [description]
 * @property {string} [$ref]
 * @property {Record<string, Schema>} [$defs]
 * @property {Schema[]} [oneOf]
 * @property {string[]} [enum]
 * @property {Schema} [items]
 * @property {Record<string, Schema>} [properties]
 * @property {Schema} [additionalProperties]
 * @property {string[]} [required]
 */

/**
 * An input, with the conversions between its text and a value that is not empty.
 * @typedef {Partial<Field> & {write?(value: unknown): string, parse(text: string): unknown}} Control
 */

/** @param {Api.ObjectKind} kind */
const schemaOf = (kind) => /** @type {Schema} */ (kind.schema);

/** @param {Api.ClusterObject | undefined} object */
const specOf = (object) => object?.spec ?? {};

/** @param {unknown} value */
const json = (value) => JSON.stringify(value, undefined, 2);

/** @param {string | undefined} description */
const plain = (description = "") => description.replace(/`([^`]*)`/g, "“$1”");

/** @param {Api.ObjectKind} kind */
export const descriptionOf = (kind) => plain(schemaOf(kind).description);

/** A field as people read it: `client_id` becomes "Client ID". The key in `labels.KEY` stays. @param {string} field */
export const labelOf = (field) =>
  field.replace(/^\w+/, (name) =>
    word(name).replace(/\b(ca|cpu|id|ip|nfs|os|pci|sha|uri|url|usb|vm|zfs)(?=s?\b|\d)/gi, (short) =>
      short.toUpperCase(),
    ),
  );

/** The alternatives of a schema, each with one type, without `null`. @param {Schema} schema @param {Schema} root @returns {Schema[]} */
function alternatives(schema, root) {
  const named = root.$defs?.[schema.$ref?.split("/").at(-1) ?? ""];
  const parts = named ? [named] : schema.oneOf;
  if (!parts) return [schema.type].flat().flatMap((type) => (type === "null" ? [] : [{ ...schema, type }]));
  const all = parts.flatMap((part) => alternatives(part, root));
  return all.map((one) => ({ ...one, description: schema.description ?? one.description }));
}

/** @param {Api.ObjectKind} kind @param {string} name @param {Schema[]} forms @param {unknown} value @returns {Control} */
function controlOf(kind, name, forms, value) {
  const may = (/** @type {string[]} */ ...types) => forms.some(({ type }) => types.includes(String(type)));
  const isText = (/** @type {Schema | undefined} */ part) =>
    part && alternatives(part, schemaOf(kind))[0]?.type === "string";
  const select = (/** @type {string[]} */ values, labels = {}) =>
    choices(["", ...values], { "": "Default", ...labels });
  if (kind.secrets.includes(name)) return { kind: "password", parse: String };
  if (forms.length && forms.every((form) => form.enum))
    return { kind: "select", options: select(forms.flatMap((form) => form.enum ?? [])), parse: String };
  if (may("string")) {
    if (value && typeof value === "object") {
      const parse = (/** @type {string} */ text) => (/^\s*\{/.test(text) ? JSON.parse(text) : text);
      return { kind: "lines", hint: "It is stored encoded. Leave it, or replace all of it.", write: json, parse };
    }
    // An input of one line would drop the line ends.
    if (kind.texts.includes(name) || may("object") || /[\r\n]/.test(String(value)))
      return { kind: "lines", parse: String };
    return { ...(name === "time_zone" && { options: zonePicker().options }), parse: (text) => text.trim() };
  }
  if (may("boolean")) {
    const options = select(["true", "false"], { true: "Yes", false: "No" });
    return { kind: "select", options, parse: (text) => text === "true" };
  }
  if (may("integer")) return { kind: "number", parse: Number };
  if (isText(forms[0]?.items)) {
    const write = (/** @type {string[]} */ items) => items.join("\n");
    return { kind: "lines", hint: "One on each line.", write, parse: lines };
  }
  if (isText(forms[0]?.additionalProperties))
    return { kind: "lines", hint: LABELS_HINT, write: labelsText, parse: parseLabels };
  return { kind: "lines", hint: "As JSON.", write: json, parse: JSON.parse };
}

/**
 * The form for an object, or for a new one. It lacks the keys of an existing one, because other keys are another object.
 * @param {Api.ObjectKind} kind @param {Api.ClusterObject} [object]
 */
export function formOf(kind, object) {
  const root = schemaOf(kind);
  const spec = specOf(object);
  const isFixed = (/** @type {string} */ name) => Boolean(object) && kind.keys.includes(name);
  const inputs = kind.fields
    .filter((name) => !isFixed(name))
    .map((name) => {
      const forms = alternatives(root.properties?.[name] ?? {}, root);
      const { write = String, ...control } = controlOf(kind, name, forms, spec[name]);
      const isStored = object?.secrets.includes(name);
      const hints = [
        plain(forms[0]?.description),
        control.hint,
        isStored && "One is stored, and stays if this is empty.",
      ];
      return {
        ...control,
        name,
        label: labelOf(name),
        // Browsers change the line ends of a text area like this.
        value: spec[name] == null ? "" : write(spec[name]).replace(/\r\n?/g, "\n"),
        hint: hints.filter(Boolean).join(" "),
        required: root.required?.includes(name),
        isStored,
      };
    });
  /** @type {Field[]} */
  const fields = inputs.flatMap((input) =>
    input.isStored
      ? [input, { name: `${input.name}-remove`, kind: "check", label: `Remove the stored “${input.label}”` }]
      : [input],
  );

  /** The fields that were changed. Throws if a text is not a value. @param {Pick<FormData, "get">} form */
  function changes(form) {
    /** @type {Record<string, unknown>} */
    const changed = {};
    for (const { name, label, value, parse } of inputs) {
      const text = String(form.get(name) ?? "").replaceAll("\r\n", "\n");
      if (form.get(`${name}-remove`)) {
        if (text) throw new Error(`either enter “${label}” or remove it`);
        changed[name] = "";
      }
      if (text === value) continue;
      try {
        changed[name] = text.trim() || kind.secrets.includes(name) ? parse(text) : null;
      } catch (error) {
        throw new Error(`“${label}”: ${/** @type {Error} */ (error).message}`);
      }
    }
    return changed;
  }
  return { fields, changes };
}

/** The fields of an object that have a value, in their order and without its keys. @param {Api.ObjectKind} kind @param {Api.ClusterObject} object */
export function summaryOf(kind, object) {
  /** @param {string} name @param {unknown} value */
  function short(name, value) {
    if (kind.secrets.includes(name)) return object.secrets.includes(name) ? "stored" : "";
    if (typeof value === "boolean") return value ? "yes" : "no";
    if (Array.isArray(value)) return typeof value[0] === "object" ? String(value.length) : value.join(", ");
    const control = controlOf(kind, name, alternatives(schemaOf(kind).properties?.[name] ?? {}, schemaOf(kind)), value);
    if (value == null || control.kind !== "lines") return String(value ?? "");
    if (control.write === labelsText) return labelsText(/** @type {Record<string, string>} */ (value), ", ");
    // A long text may contain secrets, as cloud-init documents do.
    return typeof value === "string" ? count(lines(value).length, "line") : "stored";
  }
  const own = kind.fields.filter((name) => !kind.keys.includes(name));
  return own.map((name) => [name, short(name, specOf(object)[name])]).filter(([, text]) => text);
}

/** What a dry run has found, as the lines of a dialog. @param {Api.ObjectChange} change @returns {[Cell, Cell][]} */
export function differenceOf({ fields, notes, losses }) {
  /** @param {Cell} title @param {string} text @returns {[Cell, Cell]} */
  const line = (title, text) => [title, { text, class: "written" }];
  return [
    ...fields.map(({ field, old, new: next }) => line(labelOf(field), `${old ?? "not set"} → ${next ?? "not set"}`)),
    ...notes.map((note) => line("Note", sentence(note))),
    ...losses.map((loss) => line({ shape: "warn", text: "Warning" }, sentence(loss))),
  ];
}

/** An object as a document for `waifuctl apply`. It names a variable for each secret. @param {Api.ObjectKind} kind @param {Api.ClusterObject} object */
export function documentOf(kind, object) {
  const rows = kind.fields.flatMap((name) => {
    const variable = ["waifu", kind.kind, ...(kind.keys.length ? [object.name] : []), name].join("_");
    if (object.secrets.includes(name)) return `${name}: {env: ${variable.toUpperCase().replace(/\W/g, "_")}}\n`;
    const value = specOf(object)[name];
    return value == null ? [] : `${name}: ${yamlValue(value)}\n`;
  });
  return `kind: ${kind.kind}\n${rows.join("")}${kind.is_exclusive ? "exclusive: true\n" : ""}`;
}
