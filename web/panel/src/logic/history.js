// Events and audit entries as sentences. The node words what has happened.
import { objectPage } from "./addresses.js";

/** @param {Flat<Api.Actor>} actor */
function actorText(actor) {
  if (actor.kind === "local") return `${actor.uid === 0 ? "root" : `uid ${actor.uid}`} on ${actor.node}`;
  if (actor.kind === "token") return `token ${actor.id?.slice(0, 8)}`;
  return actor.node ?? actor.kind;
}

/** A session of a person has their name as its description. @param {string} description @param {string} [person] */
export const tokenText = (description, person) =>
  person && person !== description ? `${description} (${person})` : description;

/**
 * Who caused an event or gave a command.
 * @param {{actor: Flat<Api.Actor>, person?: string, token?: string}} entry
 * @param {ReadonlyMap<string, string>} [tokenNames] descriptions by token id
 */
export function whoText({ actor, person, token }, tokenNames) {
  return tokenText(token || tokenNames?.get(actor.id ?? "") || person || actorText(actor), person);
}

/**
 * @param {Omit<Api.Effect, "subject" | "changes"> & {subject: Flat<Api.Subject>, changes?: Api.Change[]}} effect
 * @param {ReadonlyMap<string, string>} [tokenNames] @returns {Cell}
 */
export function effectText({ subject, kind, changes = [], text = kind }, tokenNames) {
  const given = (/** @type {string} */ name) => changes.find(({ field }) => field === name)?.new;
  const former = changes.find(({ field }) => field === "description")?.old;
  const known = given("description") || former || tokenNames?.get(subject.id ?? "");
  const token = subject.kind === "token" && (known || (kind === "deleted" && subject.id));
  const name = token || (subject.name ?? "");
  const noun = given("kind") === "join" ? "join token" : subject.kind;
  const prefix =
    subject.kind === "vm" ? "" : `${subject.kind === "token" && !name ? "A" : "The"} ${noun}${name && " "}`;
  const href = kind === "deleted" ? undefined : objectPage(subject.kind, subject.name);
  return [prefix, { text: name, href }, ` ${text}`];
}
