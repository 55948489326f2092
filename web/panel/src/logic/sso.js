// Single sign-on: the form for its provider, and texts about sessions.
import { clock, count, moment } from "./format.js";
import { words } from "./labels.js";

const HOUR = 3600;
const DAY = 24 * HOUR;

/** "at 17:05", or "on 5 Jan at 05:05". @param {string} time @param {number} now */
export function dayAndTime(time, now) {
  const day = moment(time, now);
  const hour = clock(Date.parse(time));
  return day === hour ? `at ${hour}` : `on ${day} at ${hour}`;
}

/** @param {number} seconds */
export function sessionLength(seconds) {
  if (seconds % DAY === 0) return count(seconds / DAY, "day");
  if (seconds % HOUR === 0) return count(seconds / HOUR, "hour");
  return seconds % 60 === 0 ? count(seconds / 60, "minute") : count(seconds, "second");
}

/** The API shows neither the secret nor the CA, so an empty field keeps them. @param {Partial<Api.SsoProvider>} [provider] */
export function providerFields(provider = {}) {
  const { issuer, client_id, has_secret, has_ca, urls, scopes, groups_claim, session_seconds = 12 * HOUR } = provider;
  const lengths = [...new Set([HOUR, 8 * HOUR, 12 * HOUR, DAY, 7 * DAY, 30 * DAY, session_seconds])];
  const kept = "Leave it empty to keep the present one, unless the issuer moves to another host.";
  /** @type {(Field | false | undefined)[]} */
  const fields = [
    { name: "issuer", label: "Issuer URL", value: issuer, required: true, hint: "Exactly as the provider writes it." },
    { name: "client_id", label: "Client ID", value: client_id, required: true },
    {
      name: "client_secret",
      option: "secret-file",
      kind: "password",
      label: "Client secret",
      hint: has_secret ? kept : "If it has one.",
    },
    {
      name: "urls",
      option: "url",
      kind: "lines",
      label: "Addresses of the panel",
      value: urls?.join("\n"),
      hint: "Optional. One on each line, such as https://vms.example.org:7443. By default, those of the nodes and the floating one.",
    },
    {
      name: "session_seconds",
      kind: "select",
      label: "A session lasts",
      value: String(session_seconds),
      options: lengths.sort((a, b) => a - b).map((length) => ({ value: String(length), label: sessionLength(length) })),
    },
    { name: "groups_claim", label: "Claim with the groups", value: groups_claim, placeholder: "groups", isRare: true },
    {
      name: "scopes",
      label: "Scopes to ask for",
      value: scopes?.join(", "),
      hint: "By default, those of profile, email and groups that the provider offers.",
      isRare: true,
    },
    {
      name: "ca",
      option: "provider-ca",
      kind: "lines",
      label: "CA of the provider",
      hint: has_ca ? kept : "In PEM, if the hosts do not trust its certificate.",
      isRare: true,
    },
    has_ca && { name: "no_ca", kind: "check", label: "Remove the present CA", isRare: true },
    has_secret && { name: "no_secret", kind: "check", label: "Remove the present secret", isRare: true },
  ];
  return fields.filter((field) => !!field);
}

/** @param {Record<string, string>} values of those fields @returns {Api.SsoUpdate} */
export const providerRequest = (values) => ({
  issuer: values.issuer,
  client_id: values.client_id,
  client_secret: values.client_secret || (values.no_secret ? "" : undefined),
  ca: values.ca || (values.no_ca ? "" : undefined),
  urls: words(values.urls),
  scopes: words(values.scopes),
  groups_claim: values.groups_claim || "groups",
  session_seconds: Number(values.session_seconds),
});

/** @param {Api.SsoChanged} plan @param {string} effect what happens to the sessions */
export function planText({ sessions, tokens, revoked = [], revoked_join_tokens = [] }, effect) {
  const fate = tokens.length ? "stay valid until you revoke them" : "will be revoked";
  const listed = ` These tokens were created with the present rights, and ${fate}:`;
  const any = tokens.length + revoked.length + revoked_join_tokens.length;
  return `${sessions ? count(sessions, "session") : "No session"} will ${effect}.${any ? listed : ""}`;
}
