// Which tokens go back to another one, and how dialogs and lists name them.
import { word } from "./format.js";
import { tokenText } from "./history.js";

/**
 * The tokens that `id` has created, also through others. Sessions end with their token. The token with which this browser
 * has signed in stays, so that it can revoke its predecessor.
 * @param {Api.ApiToken[]} tokens @param {string} id @param {string} [ownId]
 */
export function createdBy(tokens, id, ownId) {
  const own = tokens.find((token) => token.id === ownId);
  const held = own?.session ? own.creators?.find((one) => tokens.some((it) => it.id === one && !it.session)) : ownId;
  return tokens.filter((token) => !token.session && token.creators?.includes(id) && token.id !== held);
}

/** @param {Api.ApiToken[]} tokens @param {Api.JoinToken[]} joinTokens @returns {[Cell, Cell][]} */
export function tokenLines(tokens, joinTokens) {
  /** @param {string} name @param {string} note @returns {[Cell, Cell]} */
  const line = (name, note) => [name, { text: note, class: "soft nowrap" }];
  return [
    ...tokens.map(({ id, description, person, role }) => line(tokenText(description || id, person), word(role))),
    ...joinTokens.map(({ id }) => line(id, "Adds a node")),
  ];
}

/** @param {Api.ApiToken} token @param {string} [ownId] */
export function kindText({ id, session, creators }, ownId) {
  const kind = session ? (creators?.length ? "Session by link or login" : "Session") : "Token";
  return id === ownId ? `${kind}, used here` : kind;
}
