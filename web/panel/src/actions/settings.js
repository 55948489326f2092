// The settings of the cluster and of a node: the time zone, and how much a node may promise.
import { read, send } from "../api/client.js";
import { choices, zonePicker } from "../logic/splits.js";
import { hosts } from "../store/store.js";
import { ask } from "../ui/dialog.js";

/**
 * Sends only what was changed, because a setting of the cluster replaces that of every node.
 * @param {Pick<Dialog, "title" | "text">} dialog @param {Api.Overcommit | undefined} overcommit
 * @param {Field[]} others @param {(update: Api.SettingsUpdate) => unknown} save
 */
function askFor(dialog, overcommit, others, save) {
  /** @type {Field[]} */
  const fields = [
    ...others,
    {
      name: "running_only",
      kind: "select",
      label: "Count the memory of",
      options: choices(["all", "running"], { all: "All VMs", running: "Running VMs" }),
      value: overcommit?.running_only ? "running" : "all",
      hint: "If only running VMs count, more VMs fit, and a start for which there is no room is refused.",
    },
    {
      name: "overcommit_disk",
      kind: "number",
      label: "Promise each pool so many times",
      value: String(overcommit?.disk ?? 1),
      required: true,
      hint: "A whole number. Above 1, a pool can fill up, which pauses its guests. An alert warns before that.",
    },
  ];
  /** @param {Record<string, string>} values */
  function run(values) {
    /** @type {Record<string, unknown>} */
    const all = {
      ...values,
      running_only: values.running_only === "running",
      overcommit_disk: Number(values.overcommit_disk),
    };
    const changed = fields.filter(({ name, value }) => values[name] !== value).map(({ name }) => [name, all[name]]);
    return changed.length && save(Object.fromEntries(changed));
  }
  ask({ ...dialog, fields, submit: "Save", run });
}

export async function askForClusterSettings() {
  /** @type {Api.ClusterSettings} */
  const { time_zone, overcommit } = await read("/cluster/settings");
  const hint = "Of schedules with a time of day.";
  /** @param {Api.Overcommit | undefined} one */
  const key = (one) => `${one?.running_only ?? false} ${one?.disk ?? 1}`;
  const own = hosts().filter((node) => key(node.overcommit) !== key(overcommit));
  const others = own.length ? ` Other values are set on the pages of ${own.map(({ name }) => name).join(", ")}.` : "";
  askFor(
    { title: "Settings of the cluster", text: `A change applies to all nodes, and to those that join later.${others}` },
    overcommit,
    [{ name: "time_zone", label: "Time zone", value: time_zone, required: true, hint, ...zonePicker() }],
    (update) => send("PATCH", "/cluster/settings", update),
  );
}

/** @param {ClusterNode} node */
export const askForNodeSettings = ({ name, overcommit }) =>
  askFor({ title: `Settings of ${name}` }, overcommit, [], (update) =>
    send("PATCH", `/nodes/${name}/settings`, update),
  );
