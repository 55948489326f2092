// The dialog that lists the safety rules, and leads to their forms.
import { read } from "../api/client.js";
import { coveredBy, ruleTerms } from "../logic/safety.js";
import { go } from "../store/route.js";
import { ask } from "../ui/dialog.js";
import { askToSave, readKind, whyUnchangeable } from "./objects.js";

export async function showRules() {
  /** @type {[Api.ObjectKind, Api.ClusterObject[]]} */
  const [kind, rules] = await Promise.all([readKind("safety_rule"), read("/objects/safety_rule")]);
  /** @param {string} label @param {Api.ClusterObject} [rule] @returns {Action} */
  const form = (label, rule) => ({ label, reason: whyUnchangeable(kind), run: () => askToSave(kind, rule) });
  ask({
    title: "Safety rules",
    text: rules.length
      ? "Among rules, the shorter interval and loss win. What you have set for one VM wins over rules."
      : "There is no rule yet. A rule gives VMs a replica and automatic failover, also later ones.",
    lines: rules.length ? rules.map((rule) => [coveredBy(rule), ruleTerms(rule)]) : undefined,
    menu: () => [
      form("Add a rule…"),
      ...rules.map((rule) => form(`Change the rule for ${coveredBy(rule)}…`, rule)),
      ...(rules.length ? [{ label: "Show them in Settings", run: () => go("/settings/safety_rule") }] : []),
    ],
  });
}
