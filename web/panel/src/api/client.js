// Requests to the node that served this page. Every failure becomes an `ApiError` with a problem document.

/** A node answers reads within 15 seconds, if only with a problem. */
const READ_TIMEOUT = 20_000;
/** After these problems, the same request with the same key is safe and likely to succeed. */
const REPEATABLE = new Set(["no_leader_yet", "outcome_unknown", "busy", "too_many_requests"]);
const ATTEMPTS = 4;

/** The log index of this page's last change. Reads send it, so that they include the change. */
let lastWrite = 0;

/** Callbacks of the store, which this module must not import. */
export const hooks = {
  changed() {},
  signedOut() {},
  warned(/** @type {string} */ _text, /** @type {string | undefined} */ _vmId, /** @type {string} */ _request) {},
};

export class ApiError extends Error {
  /** @param {Problem} problem */
  constructor(problem) {
    super(problem.detail);
    this.problem = problem;
  }
}

/** @param {unknown} error @returns {Problem} */
export function problemOf(error) {
  if (error instanceof ApiError) return error.problem;
  return { code: "", detail: error instanceof Error ? error.message : String(error) };
}

/** @param {boolean} isChange */
function noAnswer(isChange) {
  const remedy = isChange ? "the change may have been made; check that before you try again" : undefined;
  return new ApiError({ code: "no_answer", detail: "the node that serves this page does not answer", remedy });
}

/** @param {number} status @param {string} body */
function refusal(status, body, isChange = true) {
  try {
    const problem = JSON.parse(body);
    if (typeof problem.detail === "string") return new ApiError({ ...problem, status });
  } catch {
    // A proxy in front of the node answers with pages of its own. The status is reported below.
  }
  if (status === 502 || status === 504) return noAnswer(isChange);
  return new ApiError({ code: "", status, detail: `the server answered with status ${status}` });
}

/** Paths contain the id of a VM, never its name, which can pass to another VM. @param {string} path */
const vmIdIn = (path) => /^\/vms\/([^/?]+)/.exec(path)?.[1];

/**
 * Sends one request, and returns a successful response.
 * @param {string} path below /api/v1
 * @param {RequestInit & {headers?: Record<string, string>}} init
 * @param {string} [vmId] the VM that the request is for
 */
export async function request(path, init, vmId = vmIdIn(path)) {
  /** @type {Record<string, string>} */
  const headers = { ...init.headers };
  // Without this header, a VM whose name looks like the id would get the request.
  if (vmId) headers["waifu-vm-id"] = vmId;
  if (lastWrite) headers["waifu-index"] = String(lastWrite);
  const isChange = Boolean(init.method) && !path.includes("dry_run");
  const response = await fetch(`/api/v1${path}`, { ...init, headers, cache: "no-store" }).catch(() => {
    throw noAnswer(isChange);
  });
  if (response.ok) return response;
  if (response.status === 401 && path !== "/session") hooks.signedOut();
  throw refusal(response.status, await response.text(), isChange);
}

/** Reads a document, with the answer's headers. @param {string} path */
export async function readWithHeaders(path) {
  const signal = AbortSignal.timeout(READ_TIMEOUT);
  const response = await request(path, { headers: { accept: "application/json" }, signal });
  // Alpine leaves frozen objects alone, instead of wrapping each of their fields in a proxy.
  return { body: Object.freeze(await response.json()), headers: response.headers };
}

/** Reads a document. @param {string} path */
export async function read(path) {
  return (await readWithHeaders(path)).body;
}

/**
 * Makes a change, or tries one if the path asks for a dry run.
 * @param {string} method @param {string} path @param {object} [body]
 * @param {object} [options]
 * @param {string} [options.vmId] needed if the id of the VM is in the body or the query
 * @param {(text: string) => void} [options.onWarning] replaces the task strip, and also gets the warning of a dry run
 * @param {{planned?: string}} [options.series] dry runs that share this object count the VMs of the earlier ones
 * @param {string} [options.revision] the change is refused unless the object still has it
 */
export async function send(method, path, body, { vmId = vmIdIn(path), onWarning, series, revision } = {}) {
  const isDryRun = path.includes("dry_run=true");
  /** @type {Record<string, string>} */
  const headers = {};
  if (!isDryRun) headers["idempotency-key"] = crypto.randomUUID();
  if (series?.planned) headers["waifu-planned"] = series.planned;
  if (revision) headers["if-match"] = `"${revision}"`;
  if (body) headers["content-type"] = "application/json";
  for (let attempt = 1; ; attempt++) {
    try {
      const response = await request(path, { method, headers, body: body && JSON.stringify(body) }, vmId);
      lastWrite = Math.max(lastWrite, Number(response.headers.get("waifu-index")));
      if (!isDryRun) hooks.changed();
      if (series) series.planned = response.headers.get("waifu-planned") ?? series.planned;
      const warning = response.headers.get("waifu-warning");
      if (warning && onWarning) onWarning(warning);
      else if (warning && !isDryRun) hooks.warned(warning, vmId, `${method} ${path}`);
      return response.status === 204 ? undefined : await response.json();
    } catch (error) {
      if (attempt === ATTEMPTS || !REPEATABLE.has(problemOf(error).code)) throw error;
      await new Promise((resolve) => setTimeout(resolve, attempt * 500));
    }
  }
}

/**
 * Uploads a file. Unlike fetch, XMLHttpRequest reports the progress of a request's body.
 * @param {string} method @param {string} path @param {File} file
 * @param {(sent: number) => void} [onProgress] @param {AbortSignal} [signal] @returns {ReturnType<typeof send>}
 */
export function upload(method, path, file, onProgress, signal) {
  return new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest();
    xhr.open(method, `/api/v1${path}`);
    const vmId = vmIdIn(path);
    if (vmId) xhr.setRequestHeader("waifu-vm-id", vmId);
    xhr.setRequestHeader("content-type", "application/octet-stream");
    xhr.setRequestHeader("waifu-file-name", file.name.replace(/[^ -~]/g, "_"));
    xhr.upload.onprogress = (event) => onProgress?.(event.loaded);
    xhr.onerror = () => reject(new Error("the node closed the connection during the upload; its log has the reason"));
    xhr.onabort = () => reject(new Error("the upload was cancelled"));
    xhr.onload = () => {
      hooks.changed();
      if (xhr.status < 300) resolve(xhr.responseText && JSON.parse(xhr.responseText));
      else reject(refusal(xhr.status, xhr.responseText));
    };
    signal?.addEventListener("abort", () => xhr.abort());
    xhr.send(file);
  });
}
