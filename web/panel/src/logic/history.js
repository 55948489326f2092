// Events and audit entries as sentences. The cluster stores them as changed fields.
import { objectPage } from "./addresses.js";
import { settingName } from "./settings.js";

/** @typedef {Record<string, {old?: string, new?: string}>} Fields */

/** These only count or identify. What they mean follows from the other fields. */
const SILENT = /^(generation|disk_life|instance|task|grace|phase|ended|comparisons|of_version|sha256|origin|mac|key)$/;

/** A text without digests, and not too long for a line. @param {string} [text] */
function plain(text = "") {
  const clean = text.replace(/blake3:\w+ \d+ bytes/, "a long text").replace(/@?\b[0-9a-f]{64}\b/g, "");
  return clean.length > 160 ? `${clean.slice(0, 160)}…` : clean;
}

/** @type {Record<string, (fields: Fields) => string>} */
const MOVES = {
  copying: ({ migration_to }) => `began to move to ${migration_to?.new ?? "another node"}`,
  stopping: () => "is being stopped for its move",
  cancelling: () => "was asked to cancel its move",
  switched: ({ node }) => `moved from ${node?.old} to ${node?.new}`,
  undone: ({ error }) => `did not move: ${error?.new}`,
};

/** @type {Record<string, string>} */
const CONSOLES = {
  serial: "had its serial console opened",
  "serial (read only)": "had its serial console watched",
  screen: "had its screen opened",
  command: "ran a command through its guest agent",
  "file (read)": "had a file read through its guest agent",
  "file (written)": "had a file sent to it through its guest agent",
  ssh: "had a shell opened over SSH",
};

/** @param {string} what @returns {(value: string | undefined) => string} */
const schedule = (what) => (value) =>
  value === "none" ? `ended a schedule of ${what}` : `got a schedule of ${what}: ${value}`;

/** "0f3a… in nas: verified". @param {string} text */
function backupPhrase(text) {
  const [backup, result] = text.split(": ");
  const done = { kept: "kept for good", booted: "booted for a test", "files read": "read" }[result] ?? result;
  return done ? `had its backup ${backup} ${done}` : `was backed up: ${backup}`;
}

/** @param {string | undefined} target @param {Fields} fields */
function targetPhrase(target, { prune, found, sheet_confirmed }) {
  if (prune) return `${{ begun: "began to prune", failed: "failed to prune" }[prune.new ?? ""] ?? "pruned"} ${target}`;
  if (found) return `listed the backups in ${target} again`;
  return sheet_confirmed ? `had the recovery sheet of ${target} confirmed` : `set up the backup target ${target}`;
}

/**
 * The first of these fields that an event has decides its phrase, unless the function returns nothing.
 * @type {Record<string, (value: string | undefined, fields: Fields) => string | false | undefined>}
 */
const PHRASES = {
  undeleted: () => "was undeleted",
  adopted: () => "was adopted from its node",
  imported: (domain) => `was imported from the libvirt domain ${domain}`,
  restored: (from, { ip }) => `was restored ${ip ? "from the backup" : "to the snapshot"} ${from}`,
  replaced_by: (_, { name }) => `was replaced by a VM from a backup; it was called ${name?.old}`,
  boot_once: () => "was asked to boot from its CD",
  reboots: () => "was asked to reboot",
  migration: (phase, fields) => MOVES[phase ?? ""]?.(fields),
  stays: (why) => `stays on its node: ${why}`,
  failover: (how, { node }) => node?.old && `failed over from ${node.old} to ${node.new}, ${how}`,
  replica: (how) => (how ? `was set to be replicated ${how}` : "no longer has a replica"),
  comparisons: () => "was asked to compare its replica",
  disk_life: (_, { image }) => `was recreated from ${image ? plain(image.new) : "its template"}`,
  name: (_, { name }) => `was renamed; it was called ${name.old}`,
  snapshot: (name, { snapshot }) => (name ? `got the snapshot ${name}` : `had its snapshot ${snapshot.old} deleted`),
  detached: (disk, { detached }) =>
    disk ? `had its disk ${disk} detached` : `gave up its detached disk ${detached.old}`,
  forward: (text, { forward }) => (text ? `got the forward ${text}` : `lost the forward ${forward.old}`),
  storage: (text) => `reported: ${text}`,
  retention: (rule) => `got a retention rule for ${rule}`,
  schedule: schedule("snapshots"),
  backup_schedule: schedule("backups"),
  backup_failed: (why) => `has a failed backup: ${why}`,
  backup: (text, { backup }) => (text ? backupPhrase(text) : `had its backup ${backup.old} deleted`),
  backup_target: (name, fields) =>
    name ? targetPhrase(name, fields) : `removed the backup target ${fields.backup_target.old}`,
  console: (kind) => CONSOLES[kind ?? ""],
  evacuated: (value) => (value === "true" ? "is being emptied" : "was restored"),
  cordoned: (value) => (value === "true" ? "was cordoned" : "was uncordoned"),
  mesh: () => "joined the guests' network",
  fingerprint: (_, { fingerprint }) => fingerprint.old && "renewed its key",
  pools: (names) => `now has the pools ${names}`,
  version: (value) => (value ? "got a new version" : "had a version deleted"),
  download: (_, { download }) => `ended the download of ${download.old}`,
  catalog: (name, { catalog }) => (name ? `got the catalog entry ${name}` : `deleted the catalog entry ${catalog.old}`),
  link: () => "was used to sign in",
  notify: (ways) => (ways === "none" ? "no longer sends notifications" : `sends notifications by ${ways}`),
  feature_level: (level, { feature_level }) => feature_level.old && `was upgraded to feature level ${level}`,
  next_https_ca: () => "got a new CA for HTTPS",
  https_ca: () => "retired its old CA for HTTPS",
  ca_cert: (_, { ca_cert }) => ca_cert.old && "replaced the CA of its nodes",
  history: () => "was recovered",
  ahead: (vm) => (vm ? "learnt of a VM that its state had lost" : "no longer lacks a VM"),
  desired: (state) => `was asked to ${{ running: "start", stopped: "stop", paused: "pause" }[state ?? ""]}`,
};

/** @param {Api.Change} change */
function changeText({ field, old, new: value }) {
  const [group, ...rest] = field.split(".");
  const member = rest.join(".");
  if (group === "labels") return value == null ? `lost the label ${member}` : `got the label ${member}=${plain(value)}`;
  if (group === "disks" && (old == null || value == null))
    return value ? `got a disk named ${member} (${value})` : `had its disk ${member} deleted`;
  if (field === "cd") return value === "none" ? "had its CD ejected" : `had the CD ${plain(value)} inserted`;
  if (field === "image" && !value) return "no longer has a template";
  if (field === "protected") return value === "true" ? "was protected" : "is no longer protected";
  const name = member ? `${group === "disks" ? "disk" : "pool of the disk"} ${member}` : settingName(field);
  if (!value) return `had its ${name} removed`;
  if (/user_data|vendor_data|network_config|ssh_keys|description/.test(field)) return `had its ${name} changed`;
  const words = (/** @type {string} */ text) =>
    ({ true: "yes", false: "no", on_failure: "after a crash" })[text] ?? plain(text);
  return `had its ${name} changed ${old ? `from ${words(old)} ` : ""}to ${words(value)}`;
}

/** @param {string} subject @param {Fields} fields */
function createdPhrase(subject, { image }) {
  const template = plain(image?.new);
  if (subject === "vm") return `was created${template && template !== "no-template" ? ` from ${template}` : ""}`;
  return subject === "node" ? "joined the cluster" : subject === "template" ? "was added" : "was created";
}

/** @param {string} subject its kind @param {string} kind of the event @param {readonly Api.Change[]} changes */
function phrase(subject, kind, changes) {
  /** @type {Fields} */
  const fields = Object.fromEntries(changes.map((change) => [change.field, change]));
  const why = fields.error?.new;
  if (kind === "started") return "started";
  if (kind === "stopped" && why === "its power was taken away") return "was powered off";
  if (kind === "stopped") return why ? `stopped: ${why}` : fields.desired ? "was shut down from inside" : "shut down";
  if (kind === "crashed" || kind === "failed") return why ? `${kind}: ${why}` : kind;
  if (kind === "deleting") return fields.released ? "is being given back to libvirt" : "is being deleted";
  if (kind === "deleted") return { token: "was revoked", node: "was removed" }[subject] ?? "was deleted";
  const candidates = kind === "created" ? ["undeleted", "adopted", "imported", "restored"] : Object.keys(PHRASES);
  for (const field of candidates.filter((name) => Object.hasOwn(fields, name))) {
    const text = PHRASES[field](fields[field].new, fields);
    if (text) return plain(text);
  }
  if (kind === "created") return createdPhrase(subject, fields);
  const texts = changes.filter(({ field }) => !SILENT.test(field)).map(changeText);
  if (fields.instance) texts.push("was set to run cloud-init again");
  return new Intl.ListFormat("en").format(texts) || "got a command that changed nothing";
}

/** @param {Flat<Api.Actor>} actor @param {ReadonlyMap<string, string>} [tokenNames] descriptions by token id */
export function actorText(actor, tokenNames) {
  if (actor.kind === "local") return `${actor.uid === 0 ? "root" : `uid ${actor.uid}`} on ${actor.node}`;
  if (actor.kind === "token") return tokenNames?.get(actor.id ?? "") || `token ${actor.id?.slice(0, 8)}`;
  return actor.node ?? actor.kind;
}

/**
 * @param {Omit<Api.Effect, "subject" | "changes"> & {subject: Flat<Api.Subject>, changes?: Api.Change[]}} effect
 * @param {ReadonlyMap<string, string>} [tokenNames] @returns {Cell}
 */
export function effectText({ subject, kind, changes = [] }, tokenNames) {
  const given = (/** @type {string} */ name) => changes.find(({ field }) => field === name)?.new;
  const token = subject.kind === "token" && (given("description") || tokenNames?.get(subject.id ?? ""));
  const name = token || (subject.name ?? "");
  const noun = given("kind") === "join" ? "join token" : subject.kind;
  const prefix =
    subject.kind === "vm" ? "" : `${subject.kind === "token" && !name ? "A" : "The"} ${noun}${name && " "}`;
  const href = kind === "deleted" ? undefined : objectPage(subject.kind, subject.name);
  return [prefix, { text: name, href }, ` ${phrase(subject.kind, kind, changes)}`];
}
