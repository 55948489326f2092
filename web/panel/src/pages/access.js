// Single sign-on, tokens, and the audit log of who did what.
import { read, send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { count, duration, moment, word } from "../logic/format.js";
import { effectText, tokenText, whoText } from "../logic/history.js";
import { missingRight } from "../logic/rights.js";
import { rightsFields, rightsRequest, scopeText } from "../logic/token-rights.js";
import { createdBy, kindText, tokenLines } from "../logic/tokens.js";
import { resource } from "../store/resource.js";
import { go, route } from "../store/route.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./access.html";
import { ssoSection } from "./access-sso.js";

const AUDIT_PAGE = 50;
const DAY = 86_400;

const [ROLE, ...LIMITS] = rightsFields("token");

/** @type {Field[]} */
const TOKEN_FIELDS = [
  { name: "description", label: "What it is for", required: true },
  ROLE,
  {
    name: "valid",
    kind: "select",
    label: "Expires",
    value: String(30 * DAY),
    options: [
      ...[1, 7, 30, 365].map((days) => ({ value: String(days * DAY), label: `In ${count(days, "day")}` })),
      { value: "", label: "Never" },
    ],
  },
  ...LIMITS,
];

/** @param {Record<string, string>} values */
async function createToken(values) {
  const { token } = await send("POST", "/tokens", {
    description: values.description,
    valid_seconds: values.valid ? Number(values.valid) : undefined,
    ...rightsRequest(values),
  });
  ask({
    title: "Your new token",
    text: "Copy it now. The cluster stores only its hash, so it is not shown again.",
    copies: [{ what: "token", text: token }],
  });
}

/** @param {Api.ApiToken} token */
function expiry({ expires_at }) {
  if (!expires_at) return "never";
  const left = Date.parse(expires_at) - store.now;
  return left > 0 ? `in ${duration(left)}` : "expired";
}

/** @param {Api.ApiToken} token @param {Api.ApiToken[]} all */
async function askToRevoke({ id, description, session }, all) {
  const created = createdBy(all, id, store.session?.token_id);
  /** @type {Api.JoinToken[]} */
  const allJoining = await read("/cluster/join-tokens");
  const joining = allJoining.filter((token) => token.creators?.includes(id));
  const lines = tokenLines(created, joining);
  const effect = session
    ? "This session ends at once. Other sessions of the same person go on."
    : "Programs and browsers that use this token lose access at once.";
  /** @type {Field} */
  const also = { name: "also", kind: "check", label: "Revoke these tokens too", value: "yes" };
  const steps = [
    ...joining.map((it) => () => send("DELETE", `/cluster/join-tokens/${it.id}`)),
    ...created.map((it) => () => send("DELETE", `/tokens/${it.id}`)),
  ];
  ask({
    title: `Revoke ${description || id}?`,
    text: lines.length ? `${effect} It has created these tokens:` : effect,
    lines: lines.length ? lines : undefined,
    fields: lines.length ? [also] : [],
    submit: "Revoke the token",
    cancel: "Keep it",
    risk: true,
    async run(values) {
      // After a failure, the next attempt goes on with the rest.
      while (values.also && steps.length) {
        await steps[0]();
        steps.shift();
      }
      await send("DELETE", `/tokens/${id}`);
    },
  });
}

export default view(html, (life) => {
  const refusal = missingRight(store.session, "admin");
  const filter = () => ({ actor: route.query.actor, subject: route.query.subject, since: route.query.since });
  const auditQuery = () => query({ ...filter(), before: route.query.before, limit: String(AUDIT_PAGE) });
  /** @type {import("../store/resource.js").Resource<Api.ApiToken[]>} */
  const tokens = resource(life, () => (refusal ? "" : "/tokens"));
  /** @type {import("../store/resource.js").Resource<Api.AuditEntry[]>} */
  const audit = resource(life, () => (refusal ? "" : `/audit${auditQuery()}`));
  /** @param {Flat<Api.Actor>} actor @param {string} [person] */
  const byActor = ({ kind, id, uid, node }, person) =>
    `/access${query({ actor: person ? `person:${person}` : kind === "token" ? `token:${id}` : `uid:${uid}@${node}` })}`;
  return {
    route,
    refusal,
    ssoSection,
    tokens,
    audit,
    create: () => ({
      label: "Create a token…",
      reason: whyNoChange("admin"),
      run: () => ask({ title: "Create a token", fields: TOKEN_FIELDS, submit: "Create the token", run: createToken }),
    }),
    filter: () => ({
      label: "Filter…",
      run: () =>
        ask({
          title: "Filter the audit log",
          fields: [
            {
              name: "subject",
              label: "About",
              value: route.query.subject,
              hint: "For example vm/web-1, node or token.",
            },
            { name: "since", label: "Since", value: route.query.since, hint: "A time such as 2026-03-01T12:00:00Z." },
          ],
          submit: "Filter",
          run: (values) => go(`/access${query({ ...filter(), ...values })}`),
        }),
    }),
    older: () =>
      audit.value?.length === AUDIT_PAGE ? `/access${query({ ...filter(), before: `${audit.value[0].index}.0` })}` : "",
    tokenTable: table({
      caption: "Tokens",
      empty: "There are no tokens.",
      rows: () => tokens.value,
      key: (token) => token.id,
      columns: [
        {
          title: "For",
          cell: ({ id, description, person }) => ({
            text: tokenText(description || id, person),
            href: byActor({ kind: "token", id }),
          }),
        },
        { title: "Kind", cell: (token) => kindText(token, store.session?.token_id) },
        { title: "Role", class: "nowrap", cell: (token) => word(token.role) },
        { title: "Scope", cell: (token) => ({ text: scopeText(token), class: "clamp" }) },
        { title: "Created", class: "mid nowrap", cell: (token) => moment(token.created_at, store.now) },
        { title: "Expires", class: "nowrap", isLabelled: true, cell: expiry },
      ],
      actions: (token) => [
        {
          label: "Revoke…",
          name: `Revoke ${token.description || token.id}`,
          reason: whyNoChange("admin"),
          run: () => askToRevoke(token, tokens.value ?? []),
        },
      ],
    }),
    auditTable: table({
      caption: "Audit log",
      empty: "No recorded command matches.",
      rows: () => audit.value && [...audit.value].reverse(),
      key: (entry) => entry.index,
      columns: [
        { title: "Who", cell: (entry) => ({ text: whoText(entry), href: byActor(entry.actor, entry.person) }) },
        { title: "When", class: "lead nowrap", cell: (entry) => moment(entry.at, store.now) },
        { title: "Command", class: "mid nowrap", cell: (entry) => word(entry.command).replace(/\bvm\b/, "VM") },
        {
          title: "Effect",
          cell: ({ effects = [] }) =>
            effects.map((effect, index) => [index ? "; " : "", effectText(effect, store.tokenNames)]),
        },
      ],
    }),
  };
});
