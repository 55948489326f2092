// Explains what a role or scope does not allow. The server enforces the rules; the panel only explains them early.
import { labelsText } from "./labels.js";

/**
 * `vm` is an operator, who may have a scope; `operator` is one without. `power` is `vm` or a user, and `backups` is
 * `operator` or a scope with that right.
 * @typedef {"power" | "vm" | "backups" | "operator" | "admin"} Need
 */

/** Why the session may not do something, or an empty text. @param {Api.Session | undefined} session @param {Need} need */
export function missingRight(session, need) {
  if (!session) return "You are not signed in.";
  if (session.role === "admin" || (need === "power" && isUser(session))) return "";
  if (need === "admin") return `This needs the role admin; you have the role ${session.role}.`;
  if (session.role !== "operator") return `This needs the role operator; you have the role ${session.role}.`;
  const scope = labelsText(session.scope ?? {}, ", ");
  if (need === "backups" && scope && !session.backups)
    return "With your rights, you can only list backups, and cannot undelete VMs. An admin can allow both.";
  return need === "operator" && scope
    ? `${session.person ? "You" : "Your token"} can only change VMs with the labels ${scope}.`
    : "";
}

/** Whether the session is limited to VMs with certain labels. @param {Api.Session | undefined} session */
export const hasScope = (session) => Object.keys(session?.scope ?? {}).length > 0;

/** Whether the session can only see, start and stop VMs, and use their consoles. @param {Api.Session | undefined} session */
export const isUser = (session) => session?.role === "user";
