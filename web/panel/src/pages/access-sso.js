// The part of the page Access for single sign-on: the provider, and the ordered rules for its groups.
import { send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { sentence, word } from "../logic/format.js";
import { planText, providerFields, providerRequest, sessionLength } from "../logic/sso.js";
import { rightsFields, rightsRequest, scopeText } from "../logic/token-rights.js";
import { tokenLines } from "../logic/tokens.js";
import { resource } from "../store/resource.js";
import { whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { factList } from "../ui/lists.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./access-sso.html";

/** A request, or with `?dry_run=true` its plan. @typedef {(dryRun: string) => Promise<Api.SsoChanged>} Change */

const DRY_RUN = "?dry_run=true";

const whyNot = () => whyNoChange("admin");

/** @param {Change} change */
async function apply(change) {
  const { warnings } = await change("");
  if (warnings.length)
    ask({ title: "Saved, but sign-ins may fail", lines: warnings.map((text) => [sentence(text), ""]) });
}

/**
 * Shows the plan of a change, and asks. A change that is no `risk` is made at once if it affects nobody.
 * @param {Change} change @param {string} effect what happens to the sessions @param {Dialog} question
 */
async function confirm(change, effect, question) {
  const plan = await change(DRY_RUN);
  const tokens = tokenLines([...plan.tokens, ...(plan.revoked ?? [])], plan.revoked_join_tokens ?? []);
  if (!question.risk && !plan.sessions && !tokens.length) return apply(change);
  const lines = tokens.length ? tokens : undefined;
  ask({ ...question, text: planText(plan, effect), lines, run: () => apply(change) });
}

/** @param {Api.SsoProvider} [provider] */
function editProvider(provider) {
  ask({
    title: provider ? "Change the provider" : "Set up single sign-on",
    fields: providerFields(provider),
    command: "waifuctl cluster sso set",
    submit: "Test and save",
    run: (values) =>
      confirm((dryRun) => send("PATCH", `/cluster/sso${dryRun}`, providerRequest(values)), "end", {
        title: "Use another issuer?",
        submit: "Use this issuer",
      }),
  });
}

const turnOff = () =>
  confirm((dryRun) => send("DELETE", `/cluster/sso${dryRun}`), "end", {
    title: "Turn single sign-on off?",
    submit: "Turn it off",
    cancel: "Keep it",
    risk: true,
  });

/** @param {string} group @param {object} rights @param {number} [position] */
const saveRule = (group, rights, position) =>
  confirm((dryRun) => send("PUT", `/cluster/sso/rules${dryRun}`, { group, rights, position }), "get the new rights", {
    title: `Change the rights of ${group}?`,
    submit: "Change the rights",
  });

/** @param {() => Api.SsoRule[]} rules */
function addRule(rules) {
  ask({
    title: "Add a rule",
    fields: [
      { name: "group", label: "Group", required: true, hint: "Exactly as the provider writes it." },
      ...rightsFields("group"),
    ],
    submit: "Add the rule",
    run(values) {
      // The API would replace it.
      if (rules().some(({ group }) => group === values.group))
        throw new Error("this group already has a rule; change that one");
      return saveRule(values.group, rightsRequest(values));
    },
  });
}

/** @param {Api.SsoRule} rule @param {number} last the position of the last rule @returns {Action[]} */
function ruleActions({ group, rights, position }, last) {
  const reason = whyNot();
  const name = `the rule for ${group}`;
  const edit = () =>
    ask({
      title: `Change ${name}`,
      fields: rightsFields("group", rights),
      submit: "Save",
      run: (values) => saveRule(group, rightsRequest(values)),
    });
  const remove = () =>
    confirm((dryRun) => send("DELETE", `/cluster/sso/rules${query({ group, dry_run: dryRun && "true" })}`), "end", {
      title: `Delete ${name}?`,
      submit: "Delete the rule",
      cancel: "Keep it",
      risk: true,
    });
  /** @param {string} label @param {number} to */
  const move = (label, to) =>
    to < 1 || to > last
      ? []
      : [{ label, name: `Move ${name} ${label.toLowerCase()}`, reason, run: () => saveRule(group, rights, to) }];
  return [
    ...move("Up", position - 1),
    ...move("Down", position + 1),
    { label: "Change…", name: `Change ${name}`, reason, run: edit },
    { label: "Delete…", name: `Delete ${name}`, reason, run: remove },
  ];
}

/** @param {Api.SsoProvider} provider @returns {[string, Cell][]} */
const providerFacts = ({ issuer, client_id, has_secret, has_ca, scopes, groups_claim, session_seconds }) => [
  ["Issuer", `${issuer}${has_ca ? ", with its own CA" : ""}`],
  ["Client", `${client_id}, ${has_secret ? "with" : "without"} a secret`],
  ["Scopes", scopes.join(", ")],
  ["Claim with the groups", groups_claim],
  ["A session lasts", sessionLength(session_seconds)],
];

export const ssoSection = view(html, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.Sso>} */
  const sso = resource(life, () => "/cluster/sso");
  const rules = () => sso.value?.rules ?? [];
  return {
    sso,
    facts: factList(() => (sso.value?.provider ? providerFacts(sso.value.provider) : [])),
    providerActions() {
      if (!sso.value) return [];
      const { provider } = sso.value;
      const reason = whyNot();
      const edit = { label: provider ? "Change the provider…" : "Set up…", reason, run: () => editProvider(provider) };
      return provider ? [edit, { label: "Turn off…", reason, run: turnOff }] : [edit];
    },
    addRule: () => ({ label: "Add a rule…", reason: whyNot(), run: () => addRule(rules) }),
    ruleTable: table({
      caption: "Rules for groups",
      empty: "There are no rules, so nobody can sign in with the provider.",
      rows: rules,
      key: (rule) => rule.group,
      columns: [
        { title: "Group", cell: (rule) => rule.group },
        { title: "Role", class: "lead", cell: (rule) => word(rule.rights.role) },
        { title: "Scope", cell: (rule) => ({ text: scopeText(rule.rights), class: "clamp" }) },
        { title: "Sessions", class: "num", isLabelled: true, cell: (rule) => rule.sessions },
      ],
      actions: (rule) => ruleActions(rule, rules().length),
    }),
  };
});
