// The drives and arrays of one node.
import { size, UNKNOWN, word } from "../logic/format.js";
import { resource } from "../store/resource.js";
import { table } from "../ui/table.js";

/** @type {Record<string, string>} */
const SHAPES = { ok: "running", warning: "warn", degraded: "failed", failing: "failed" };

/** @param {Api.Drive} drive @returns {Piece} */
function health({ health, asleep }) {
  return {
    shape: SHAPES[health] ?? "off",
    text: `${health === "ok" ? "Fine" : word(health)}${asleep ? ", asleep" : ""}`,
  };
}

/** @param {number | undefined} value @param {string} unit */
const measured = (value, unit) => (value === undefined ? UNKNOWN : `${value} ${unit}`);

/** @param {Life} life @param {() => ClusterNode | undefined} node */
export function drivesOf(life, node) {
  /** @type {import("../store/resource.js").Resource<Api.Drive[]>} */
  const all = resource(life, () => (node()?.witness === true ? "" : "/drives"), { followsChanges: false });
  const drives = table({
    caption: "Drives",
    empty: "This node reports no drives.",
    rows: () => all.value?.filter((drive) => drive.node === node()?.name),
    key: (drive) => drive.name,
    columns: [
      { title: "Name", cell: (drive) => drive.name },
      { title: "Health", class: "lead", cell: health },
      { title: "Size", class: "num", isLabelled: true, cell: (drive) => size(drive.size) },
      { title: "Wear", class: "num", isLabelled: true, cell: ({ wear }) => measured(wear, "%") },
      { title: "Temperature", class: "num", cell: ({ temperature }) => measured(temperature, "°C") },
      {
        title: "Details",
        cell: ({ model, serial, pools = [], why }) =>
          [model, serial, pools.length && `pools ${pools.join(", ")}`, why].filter(Boolean).join(" · "),
      },
    ],
  });
  return { drives, driveProblem: () => all.problem };
}
