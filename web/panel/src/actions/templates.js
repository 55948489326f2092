// Adding and refreshing templates, for the pages that offer it. Downloads take long, so they go through the queue.
import { problemOf, read, send, upload } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { sentence, sizeOf } from "../logic/format.js";
import { enqueue } from "../store/queue.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";

/** @param {Api.TemplateVersion} version */
const added = (version) =>
  [`Added version ${version.version.slice(0, 8)}.`, ...(version.warnings ?? []).map(sentence)].join(" ");

/** @param {string} name @param {string} rest of the path */
const pathOf = (name, rest) => `/templates/${encodeURIComponent(name)}/${rest}`;

/** @param {Api.CatalogEntry} entry @returns {Action} */
export function addFromCatalog({ name, arch, usable }) {
  const isRunning = store.tasks.some((task) => task.object === `template/${name}`);
  const obstacle = isRunning ? "It is being downloaded." : usable ? "" : `No node has the instruction set ${arch}.`;
  return {
    label: "Add",
    name: `Add ${name}`,
    reason: whyNoChange("operator") || obstacle,
    run: () => enqueue(`Add ${name}`, () => send("POST", pathOf(name, "from-catalog"), { arch }).then(added)),
  };
}

/** @param {Api.Template} template @returns {Action} */
export function refreshTemplate({ name, upstream }) {
  async function refresh() {
    const { changed, newest } = await send("POST", pathOf(name, "refresh"));
    return changed ? added(newest) : "It is up to date.";
  }
  return {
    label: "Refresh",
    name: `Refresh ${name}`,
    reason: whyNoChange("operator") || (upstream ? "" : "It has no URL from which it could be refreshed."),
    run: () => enqueue(`Refresh ${name}`, refresh),
  };
}

/** Runs a long request in the queue, while its dialog stays open to show a refusal. @param {string} title @param {(job: import("../store/queue.js").Job) => Promise<Api.TemplateVersion>} run */
function queued(title, run) {
  return new Promise((resolve, reject) => {
    enqueue(title, (job) => {
      const result = run(job).then(added);
      result.then(resolve, reject);
      return result;
    });
  });
}

/** @param {string} value @returns {Field} */
const nameField = (value) => ({
  name: "name",
  label: "Template",
  value,
  required: true,
  hint: "An existing template gets a new version.",
});
/** @type {Field} */
const CHECKSUM = {
  name: "sha256",
  label: "SHA-256",
  hint: "Optional. The image is refused if it has another checksum.",
};
const MAY_CLOSE = "It continues in the task strip if you close this dialog.";

/** Browsers do not read a refusal while they are still sending, so the name is checked first. @param {string} name */
async function checkName(name) {
  try {
    await read(`/templates/${encodeURIComponent(name)}`);
  } catch (error) {
    if (problemOf(error).code !== "no_such_template") throw error;
  }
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
    ],
    submit: "Upload",
    cancel: "Close",
    isQueued: true,
    async run({ name, sha256 }, form) {
      await checkName(name);
      if (!/^([0-9a-f]{64})?$/i.test(sha256)) throw new Error("a SHA-256 has 64 hex digits");
      const file = /** @type {File} */ (form.get("file"));
      return queued(`Upload ${name}`, (job) => {
        const cancelling = new AbortController();
        job.cancel = () => cancelling.abort();
        /** @param {number} sent */
        const report = (sent) => Object.assign(job, { progress: sent / file.size, detail: sizeOf(sent, file.size) });
        return upload(pathOf(name, `versions${query({ sha256 })}`), file, report, cancelling.signal);
      });
    },
  };
  return { label: "Upload…", reason: whyNoChange("operator"), run: () => ask(dialog) };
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
    ],
    submit: "Download",
    cancel: "Close",
    isQueued: true,
    run: ({ name, url, sha256 }) =>
      queued(`Add ${name}`, () => send("POST", pathOf(name, "versions"), { url, sha256: sha256 || undefined })),
  };
  return { label: "Add from a URL…", reason: whyNoChange("operator"), run: () => ask(dialog) };
}
