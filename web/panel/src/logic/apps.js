// Apps: the requests that their forms stand for, and their states and updates in words.
import { age, base64, sentence, word } from "./format.js";
import { lines, parseLabels, words } from "./labels.js";
import { inGib } from "./splits.js";
import { APP_TEMPLATE } from "./templates.js";

/** The program in the guest that runs the stack. */
export const PROGRAM = "/usr/bin/app";
/** `waifuctl compose up` asks before it replaces files of another origin. */
const ORIGIN = "the web panel";

export const emptyApp = () => ({
  name: "",
  source: "file",
  compose: "",
  env: "",
  image: "",
  ports: "",
  variables: "",
  volumes: "",
  registry: "",
  user: "",
  password: "",
  insecure: false,
  memory: "",
  disk: "",
  at: "",
  labels: "",
});

/** @typedef {ReturnType<typeof emptyApp>} AppDraft */

/** A Compose file with one service. JSON is valid YAML. @param {AppDraft} draft */
function composeOf(draft) {
  const image = draft.image.trim();
  if (!image) throw new Error("the field “Image” is empty");
  const environment = lines(draft.variables);
  const wrong = environment.findIndex((line) => !/^[^\s=]+=/.test(line));
  if (wrong >= 0) throw new Error(`variable number ${wrong + 1} is not of the form KEY=VALUE`);
  // For a port alone, Docker would publish a random one.
  const ports = words(draft.ports).map((port) => port.replace(/^[\d-]+(?=$|\/)/, "$&:$&"));
  const volumes = lines(draft.volumes);
  const named = volumes.flatMap((volume) => /^\w[\w.-]*(?=:)/.exec(volume) ?? []);
  const file = {
    services: { app: { image, restart: "unless-stopped", ports, environment, volumes } },
    volumes: Object.fromEntries(named.map((name) => [name, {}])),
  };
  // Compose takes a single `$` for a variable.
  return `${JSON.stringify(file, null, 2).replaceAll("$", () => "$$")}\n`;
}

/** @param {AppDraft} draft @returns {Api.AppUp["registries"]} */
function registriesOf({ registry, user, password, insecure }) {
  const host = registry.trim();
  if (!host && (user || password || insecure)) throw new Error("the private registry has no host");
  const login = new TextEncoder().encode(`${user.trim()}:${password}`);
  return host ? { [host]: { auth: user || password ? base64(login) : undefined, insecure } } : undefined;
}

/** Throws if the draft has a mistake that the server could not report. @param {AppDraft} draft */
export function appRequests(draft) {
  const isFile = draft.source === "file";
  if (isFile && !draft.compose.trim()) throw new Error("the field “Compose file” is empty");
  /** @type {Record<string, string>} */
  const files = { "compose.yaml": isFile ? draft.compose : composeOf(draft) };
  if (isFile && draft.env.trim()) files[".env"] = draft.env;
  const vm = {
    name: draft.name.trim() || undefined,
    template: APP_TEMPLATE,
    memory: inGib(draft.memory) || undefined,
    disks: draft.disk.trim() ? { data: inGib(draft.disk) } : undefined,
    labels: parseLabels(draft.labels),
  };
  return { vm, up: { files, origin: ORIGIN, at: draft.at.trim() || undefined, registries: registriesOf(draft) } };
}

/** The paths of a stack's Compose files and variables. @param {Api.AppUp} up */
export function editablePaths({ files = {}, compose_files = [], env_files = [] }) {
  const usual = Object.keys(files).filter((path) => /^(docker-)?compose(\.override)?\.ya?ml$/.test(path));
  const composes = (compose_files.length ? compose_files : usual).filter((path) => Object.hasOwn(files, path));
  return [...composes, ...(env_files.length ? env_files.filter((path) => Object.hasOwn(files, path)) : [".env"])];
}

/** A text area changes line ends, which is no edit. @param {Api.AppUp} up @param {Record<string, string>} texts by path @returns {Api.AppUp} */
export function withEdits(up, texts) {
  const plain = (text = "") => text.replace(/\r\n?/g, "\n");
  const edits = Object.entries(texts).filter(([path, text]) => plain(text) !== plain(up.files?.[path]));
  return edits.length ? { ...up, files: { ...up.files, ...Object.fromEntries(edits) }, origin: ORIGIN } : up;
}

/** The guest keeps such files for mounts, but builds only from those of the last request. @param {string[]} paths */
export function leftOutWarnings(paths) {
  const names = [...paths.slice(0, 3), ...(paths.length > 3 ? [`${paths.length - 3} more`] : [])].join(", ");
  const effect = "Mounts keep them, but images are built without them. To send them too, use waifuctl compose up.";
  return names ? [`The panel cannot send these files again: ${names}. ${effect}`] : [];
}

/** For the states of stacks and of services. @type {Record<string, string>} */
const SHAPES = {
  healthy: "running",
  running: "running",
  starting: "busy",
  updating: "busy",
  unhealthy: "failed",
  restarting: "failed",
  failed: "failed",
  missing: "warn",
  empty: "off",
  down: "off",
  stopped: "off",
  finished: "off",
};

/** @param {string} [state] of a stack or of a service @returns {Piece} */
export const appState = (state = "unknown") => ({ shape: SHAPES[state] ?? "silent", text: word(state) });

/** @type {Record<string, string>} */
const PHASES = {
  trying: "The new stack is being tried.",
  done: "It has succeeded.",
  failed: "It has failed, and was not rolled back.",
  rolled_back: "It has failed, and was rolled back.",
  undone: "It was rolled back.",
};

/** @param {Api.AppUpdate} update @param {number} now */
export const updateText = ({ at, phase, why }, now) =>
  `${age(at, now)} ago. ${PHASES[phase] ?? sentence(word(phase))}${why && phase !== "done" ? ` Reason: ${why.replace(/\.$/, "")}.` : ""}`;

/** Why a failed update would not be rolled back by itself. @param {Vm} vm @param {Api.App} app @returns {string[]} */
export const updateWarnings = (vm, { outside = [] }) => [
  ...(vm.protected ? [`${vm.name} is protected.`] : []),
  ...outside.map((volume) => `The volume ${volume} is outside the VM, so no snapshot has its data.`),
];

/** Why there is nothing to go back to, or an empty text. @param {Api.AppUpdate | undefined} update */
export function whyNoRollback(update) {
  if (!update) return "It has not been updated yet.";
  if (update.phase === "rolled_back" || update.phase === "undone") return "Its last update was rolled back already.";
  return update.snapshot ? "" : "The snapshot from before its last update no longer exists.";
}

/** @param {Api.AppUpdate} update @param {readonly string[]} outside @param {number} now */
export function rollbackText({ at, snapshot }, outside, now) {
  const time = new Date(at).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });
  const kept = outside.length ? ` Volumes outside the VM do not go back: ${outside.join(", ")}.` : "";
  return (
    `Its images and its data go back to ${time}, ${age(at, now)} ago (the snapshot ${snapshot}), and the VM restarts. ` +
    `The app loses all that was written since then; a new snapshot keeps the present state.${kept}`
  );
}
