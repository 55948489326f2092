// Events and audit entries as sentences.
import { objectPage } from "./addresses.js";

/** @type {Record<string, string>} */
const VERBS = {
  created: "was created",
  changed: "was changed",
  deleting: "is being deleted",
  deleted: "was deleted",
  opened: "was accessed",
};

/** Changes of these fields read better as verbs. @type {Record<string, (value: string) => string>} */
const PHRASES = {
  reboots: () => "was asked to reboot",
  desired: (value) => `was set to be ${value}`,
  cordoned: (value) => (value === "true" ? "was cordoned" : "was uncordoned"),
  evacuated: (value) => (value === "true" ? "is being emptied" : "was restored"),
  console: (value) => `had its ${value === "serial" ? "serial console" : value} opened`,
  replica: (value) => `was set to be replicated ${value}`,
};

/** The setting `failover` has the same field, but its change comes without a new node. @param {Api.Change[]} changes */
function failoverRoute(changes) {
  const { node, failover } = Object.fromEntries(changes.map((change) => [change.field, change]));
  return failover && node && `from ${node.old} to ${node.new}, ${failover.new}`;
}

/** A failover and the end of a replica change several fields. @param {Api.Change[]} changes */
function replicaPhrase(changes) {
  const route = failoverRoute(changes);
  if (route) return `failed over ${route}`;
  const replica = changes.find(({ field }) => field === "replica");
  return replica && replica.new == null && "no longer has a replica";
}

/** @param {string} text */
const shortened = (text) => (text.length > 120 ? `${text.slice(0, 120)}…` : text);

/** @param {Flat<Api.Actor>} actor @param {ReadonlyMap<string, string>} [tokenNames] descriptions by token id */
export function actorText(actor, tokenNames) {
  if (actor.kind === "local") return `${actor.uid === 0 ? "root" : `uid ${actor.uid}`} on ${actor.node}`;
  if (actor.kind === "token") return tokenNames?.get(actor.id ?? "") || `token ${actor.id?.slice(0, 8)}`;
  return actor.node ?? actor.kind;
}

/** @param {Omit<Api.Effect, "subject" | "changes"> & {subject: Flat<Api.Subject>, changes?: Api.Change[]}} effect @returns {Cell} */
export function effectText({ subject, kind, changes = [] }) {
  const name = subject.name ?? subject.id ?? "";
  const prefix = subject.kind === "vm" ? "" : `${subject.kind} `;
  // A creation lists every field, which the object's page shows better.
  const details = (["created", "deleted"].includes(kind) ? [] : changes).map((change) => {
    if (change.new == null) return `${change.field} removed`;
    return `${change.field} ${change.old == null ? "" : `${shortened(change.old)} → `}${shortened(change.new)}`;
  });
  const href = kind === "deleted" ? undefined : objectPage(subject.kind, subject.name);
  const [{ field = "", new: value = "" } = {}] = changes;
  const phrase = details.length === 1 && Object.hasOwn(PHRASES, field) && PHRASES[field](value);
  const text =
    (kind === "changed" && replicaPhrase(changes)) ||
    phrase ||
    `${VERBS[kind] ?? kind}${details.length ? `: ${details.join(", ")}` : ""}`;
  return [prefix, { text: name, href }, ` ${text}`];
}

/** The events of all objects that had a name, newest first. @param {Api.History | undefined} history */
export const newestFirst = (history) => (history?.objects ?? []).flatMap((object) => object.events).reverse();
