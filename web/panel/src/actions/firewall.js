// The firewall: the cluster's rules with their dialogs and a check, and who can reach one VM.
import Alpine from "@alpinejs/csp";
import { read, send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { hasClusterCard } from "../logic/cards.js";
import { accessRows, accessText, allowRules, checkText, REACHES, shortened } from "../logic/firewall.js";
import { count, sentence } from "../logic/format.js";
import { resource } from "../store/resource.js";
import { store, whyNoChange } from "../store/store.js";
import { trial } from "../store/trial.js";
import { ask, optionsOf } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./firewall.html";

const ACCESS_HTML = `<section class="part">
  <h2>Firewall</h2>
  <div class="mild" x-problem="access.problem"></div>
  <p :class="{ 'none-yet': !rules() }" x-text="summary()"></p>
  <div x-view="list"></div>
  <p class="below" :hidden="!reaches()" x-text="reaches()"></p>
  <p class="below small soft" :hidden="!rules()"><a href="/network">Rules</a>: <span x-cell="rules()"></span></p>
</section>`;

/** @type {Field[]} */
const ALLOW_FIELDS = [
  {
    name: "to",
    label: "To VMs with the labels",
    required: true,
    hint: "Such as app=db,env=prod. These VMs then accept only what rules allow.",
  },
  { name: "ports", label: "Ports", required: true, hint: "Separated by commas: 5432, 53/udp, 8000-8099. Or all." },
  {
    name: "from",
    label: "From",
    hint: "Labels that a VM must all have, and networks, such as app=web,10.1.0.0/24. Empty means anywhere.",
  },
];

/** Shows what a dry run reports, and makes the change if the user agrees. @param {Api.NetRulesChange} change */
async function askToConfirm(change) {
  /** @type {Api.NetRulesChanged} */
  const { rules, notes } = await send("POST", "/net/rules?dry_run=true", change);
  if (!rules.length) throw new Error(change.add ? "the firewall already has this rule" : "this rule no longer exists");
  const submit = `${change.add ? "Add" : "Delete"} ${rules.length > 1 ? count(rules.length, "rule") : "the rule"}`;
  /** @param {string} title @param {string[]} texts @returns {[Cell, Cell][]} */
  const titled = (title, texts) => texts.map((text) => [title, text]);
  const texts = rules.map(({ text }) => text);
  ask({
    title: `${submit}?`,
    lines: [...titled("Rule", texts), ...titled("Note", notes.map(sentence))],
    isPlan: true,
    submit,
    risk: !change.add,
    run: () => send("POST", "/net/rules", change),
  });
}

/** @param {Pick<Dialog, "title" | "text" | "fields">} dialog @param {(values: Record<string, string>) => Api.NetRuleSpec[]} rules */
const askToAdd = (dialog, rules) =>
  ask({ ...dialog, submit: "Show the plan", run: (values) => askToConfirm({ add: rules(values) }) });

function askToIsolate() {
  const options = optionsOf([...new Set(store.vms.flatMap(({ labels }) => Object.keys(labels)))]);
  const hint = "VMs with different values of this label cannot reach each other, unless a rule has it under From.";
  askToAdd(
    { title: "Isolate by a label", fields: [{ name: "isolate", label: "Key", required: true, options, hint }] },
    ({ isolate }) => [{ isolate }],
  );
}

/** @returns {Action[]} */
const kinds = () => [
  {
    label: "Allow connections…",
    run: () => askToAdd({ title: "Allow connections", fields: ALLOW_FIELDS }, allowRules),
  },
  { label: "Isolate by a label…", run: askToIsolate },
];

const whyNot = () => whyNoChange("operator");

/** The form that checks a connection. Its answer follows changes of rules and labels. @param {Life} life */
function checkForm(life) {
  const typed = Alpine.reactive({ from: "", to: "", port: "" });
  const last = Alpine.reactive({ number: 0, question: { ...typed } });
  const answer = trial(
    life,
    () => (last.number ? `${last.number} ${store.revision}` : ""),
    async () => {
      const { from, to, port } = last.question;
      /** @type {Api.NetCheck} */
      const check = await read(`/net/check${query({ from, to, port })}`);
      return { text: checkText({ from, to, port }, check), command: check.command };
    },
  );
  return { typed, answer, check: () => Object.assign(last, { number: last.number + 1, question: { ...typed } }) };
}

export const firewallSection = view(html, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.NetRule[]>} */
  const rules = resource(life, () => "/net/rules");
  return {
    ...checkForm(life),
    store,
    rules,
    add: () => ({ label: "Add a rule…", reason: whyNot(), run: () => ask({ title: "Add a rule", menu: kinds }) }),
    list: table({
      caption: "Rules of the firewall",
      empty: "There are no rules. A rule closes the VMs with certain labels, or keeps groups of VMs apart.",
      rows: () => rules.value,
      key: ({ id }) => id,
      columns: [
        { title: "Rule", cell: ({ text }) => text },
        { title: "Applies to", class: "nowrap", isLabelled: true, cell: ({ vms }) => count(vms, "VM") },
        {
          title: "From",
          class: "nowrap",
          isLabelled: true,
          cell: ({ sources }) => (sources == null ? "" : count(sources, "VM")),
        },
      ],
      actions: ({ id, text }) => [
        { label: "Delete…", name: `Delete ${text}`, reason: whyNot(), run: () => askToConfirm({ delete: [id] }) },
      ],
    }),
  };
});

/** @param {() => Vm} vm */
export function accessSection(vm) {
  return view(ACCESS_HTML, (life) => {
    /** @type {import("../store/resource.js").Resource<Api.VmAccess>} */
    const access = resource(life, () => `/vms/${vm().id}/access`);
    const known = () => (hasClusterCard(vm()) ? access.value : undefined);
    return {
      access,
      summary() {
        if (!hasClusterCard(vm())) return "Rules cover only cards in the cluster's network, and this VM has none.";
        return access.value ? accessText(access.value) : "";
      },
      reaches() {
        const { outside = "" } = known() ?? {};
        const also = outside === "internet" && vm().also_reaches;
        return [REACHES[outside], also && `It also reaches the VMs with ${also}.`].filter(Boolean).join(" ");
      },
      rules() {
        const texts = known()?.rules.map(({ text }) => text);
        return texts?.length ? shortened(texts, "; ") : "";
      },
      list: table({
        caption: "Who can reach this VM",
        rows() {
          const value = known();
          return value ? accessRows(value) : [];
        },
        key: ({ key }) => key,
        columns: [
          { title: "Who can reach it", cell: ({ who }) => who },
          { title: "Ports", isLabelled: true, cell: ({ ports }) => ports.join(", ") },
        ],
      }),
    };
  });
}
