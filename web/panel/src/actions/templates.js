// Adding and refreshing templates, for the pages that offer it. Downloads take long, so they go through the queue.
import { problemOf, read, send, upload } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { sentence, sizeOf } from "../logic/format.js";
import { nameFromFile } from "../logic/templates.js";
import { enqueue } from "../store/queue.js";
import { store, whyNoChange } from "../store/store.js";
import { ask, optionsOf } from "../ui/dialog.js";

/** @param {Api.TemplateVersion} version */
export const added = (version) =>
  [`Added version ${version.version.slice(0, 8)}.`, ...(version.warnings ?? []).map(sentence)].join(" ");

/** @param {Api.CatalogEntry} entry @returns {Action} */
export function addFromCatalog({ name, arch, usable }) {
  const isRunning = store.tasks.some((task) => task.object === `template/${name}`);
  const obstacle = isRunning ? "It is being added." : usable ? "" : `No node has the instruction set ${arch}.`;
  return {
    label: "Add",
    name: `Add ${name}`,
    reason: whyNoChange("operator") || obstacle,
    run: () => enqueue(`Add ${name}`, () => send("POST", `/templates/${name}/from-catalog`, { arch }).then(added)),
  };
}

/** @param {Api.Template} template @returns {Action} */
export function refreshTemplate({ name, upstream }) {
  async function refresh() {
    const { changed, newest } = await send("POST", `/templates/${name}/refresh`);
    return changed ? added(newest) : "It is up to date.";
  }
  return {
    label: "Refresh",
    name: `Refresh ${name}`,
    reason: whyNoChange("operator") || (upstream ? "" : "It has no URL from which it could be refreshed."),
    run: () => enqueue(`Refresh ${name}`, refresh),
  };
}

/** Runs a long request in the queue, while its dialog stays open to show a refusal. @param {string} title @param {(job: import("../store/queue.js").Job) => Promise<string>} run */
export function queued(title, run) {
  return new Promise((resolve, reject) => {
    enqueue(title, (job) => {
      const result = run(job);
      result.then(resolve, reject);
      return result;
    });
  });
}

/** @param {string} value @returns {Field} */
export const nameField = (value) => ({
  name: "name",
  label: "Template",
  value,
  required: true,
  hint: "An existing template gets a new version.",
});
/** @type {Field} */
const CHECKSUM = {
  name: "checksum",
  label: "SHA-256 or SHA-512",
  hint: "Optional. The image is refused if it has another checksum.",
};
/** @type {Field} */
export const SUMS = {
  name: "sums",
  label: "File of checksums",
  hint: "Optional: its URL, or its name beside the image, such as SHA256SUMS.",
};

/** The field of the API for a checksum. @param {string} digits */
function checksumOf(digits) {
  if (!/^([0-9a-f]{64}){0,2}$/i.test(digits)) throw new Error("a SHA-256 has 64 hex digits, and a SHA-512 has 128");
  return digits ? { [digits.length > 64 ? "sha512" : "sha256"]: digits } : {};
}

/** What can be recorded about the system in an image. @param {Partial<Api.TemplateVersion>} [known] @returns {Field[]} */
export function systemFields(known) {
  /** @param {"arch" | "firmware" | "least_cpu"} name @param {string} label @param {string[]} values @returns {Field} */
  const select = (name, label, values) => {
    const options = [{ value: "", label: "As its name suggests" }, ...optionsOf(values)];
    return { name, kind: "select", label, options, value: known?.[name], isRare: !known };
  };
  const systems = [
    { value: "", label: "Not stated" },
    { value: "windows", label: "Windows" },
    { value: "other", label: "Other" },
  ];
  const hint = "VMs from a Windows image get the hardware that Windows needs.";
  return [
    { name: "os", kind: "select", label: "Operating system", options: systems, value: known?.os, hint },
    { name: "user", label: "Default user", value: known?.user, isRare: !known },
    select("arch", "Instruction set", ["x86_64", "aarch64"]),
    select("firmware", "Firmware", ["bios", "uefi"]),
    select("least_cpu", "Least CPU", ["x86-64-v2", "x86-64-v3", "x86-64-v4"]),
  ];
}

/** @param {Record<string, string>} values */
export const filled = (values) => Object.fromEntries(Object.entries(values).filter(([, text]) => text));

export const MAY_CLOSE = "It continues in the task strip if you close this dialog.";

/** Browsers do not read a refusal while they are still sending, so the name is checked first. @param {string} name */
async function checkName(name) {
  try {
    await read(`/templates/${encodeURIComponent(name)}`);
  } catch (error) {
    if (problemOf(error).code !== "no_such_template") throw error;
  }
}

/** Names the template after the chosen file, unless it has a name that was not suggested. @param {Event} event */
function suggestName({ target }) {
  if (!(target instanceof HTMLInputElement) || !target.files?.length) return;
  const name = /** @type {HTMLInputElement} */ (target.form?.elements.namedItem("name"));
  if (name.value && name.value !== name.dataset.suggested) return;
  name.value = nameFromFile(target.files[0].name);
  name.dataset.suggested = name.value;
  name.dispatchEvent(new Event("input", { bubbles: true }));
}

/** @returns {Action} */
export function uploadImage(template = "") {
  /** @type {Dialog} */
  const dialog = {
    title: "Upload an image",
    text: `The upload needs this browser tab. ${MAY_CLOSE}`,
    fields: [
      { name: "file", kind: "file", label: "Image", required: true, hint: "A qcow2, raw or ISO file." },
      nameField(template),
      CHECKSUM,
      ...systemFields(),
    ],
    submit: "Upload",
    cancel: "Close",
    isQueued: true,
    closed: () => document.removeEventListener("change", suggestName),
    async run({ name, checksum, file: _, ...system }, form) {
      await checkName(name);
      const target = query({ ...checksumOf(checksum), ...system });
      const file = /** @type {File} */ (form.get("file"));
      return queued(`Upload ${name}`, (job) => {
        const cancelling = new AbortController();
        job.cancel = () => cancelling.abort();
        /** @param {number} sent */
        const report = (sent) => Object.assign(job, { progress: sent / file.size, detail: sizeOf(sent, file.size) });
        return upload("POST", `/templates/${name}/versions${target}`, file, report, cancelling.signal).then(added);
      });
    },
  };
  function run() {
    document.addEventListener("change", suggestName);
    ask(dialog);
  }
  return { label: "Upload…", reason: whyNoChange("operator"), run };
}

/** @returns {Action} */
export function downloadImage() {
  /** @type {Dialog} */
  const dialog = {
    title: "Add an image from a URL",
    text: `A node downloads the image. ${MAY_CLOSE}`,
    fields: [
      { name: "url", label: "URL", required: true, hint: "Without a checksum, it must begin with https." },
      nameField(""),
      CHECKSUM,
      SUMS,
      ...systemFields(),
    ],
    submit: "Download",
    cancel: "Close",
    isQueued: true,
    run({ name, checksum, ...rest }) {
      const body = { ...filled(rest), ...checksumOf(checksum) };
      return queued(`Add ${name}`, () =>
        send("POST", `/templates/${encodeURIComponent(name)}/versions`, body).then(added),
      );
    },
  };
  return { label: "Add from a URL…", reason: whyNoChange("operator"), run: () => ask(dialog) };
}
