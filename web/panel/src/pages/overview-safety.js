// The overview's table of what would become of each VM if its node died now, the worst first.
import Alpine from "@alpinejs/csp";
import { objectPage } from "../logic/addresses.js";
import { filterVms } from "../logic/filter.js";
import { memo } from "../logic/memo.js";
import { hasScope, missingRight } from "../logic/rights.js";
import {
  advice,
  ago,
  bootTest,
  lossText,
  newestBackup,
  startText,
  stateBadge,
  stateCounts,
  worstFirst,
} from "../logic/safety.js";
import { store } from "../store/store.js";
import { longTable } from "../ui/long-table.js";
import { view } from "../ui/view.js";
import html from "./overview-safety.html";

/** So many lines are shown at first, because the nodes come below them. */
const FIRST = 10;
/** The session may not read it, or the node is too old. */
const UNAVAILABLE = [403, 404];

/** @type {import("../ui/table.js").Column<Api.VmSafety>[]} */
const COLUMNS = [
  { title: "VM", cell: ({ vm }) => ({ text: vm, href: objectPage("vm", vm) }) },
  { title: "Safety", class: "lead", cell: ({ state }) => stateBadge(state) },
  { title: "Node", class: "wide names", cell: ({ node }) => node },
  { title: "Loses", class: "names", isLabelled: true, cell: (line) => lossText(line, store.now) },
  { title: "Starts", class: "names", isLabelled: true, cell: startText },
  { title: "Backup", isLabelled: true, cell: (line) => newestBackup(line, store.now) },
  { title: "Verified", class: "proof", isLabelled: true, cell: ({ backup }) => ago(backup.verified_at, store.now) },
  { title: "Booted", class: "proof", isLabelled: true, cell: (line) => bootTest(line, store.now) },
  { title: "Advice", class: "advice", cell: (line) => advice(line, store.now) },
];

/** @param {() => import("../logic/filter.js").Safety} safety */
export const safetySection = (safety) =>
  view(html, () => {
    const typed = Alpine.reactive({ text: "" });
    const shown = memo(
      () => [safety(), store.vms, typed.text],
      (known, all, text) => {
        const { vms, mistake } = filterVms(all, text, known);
        const ids = new Set(vms.map(({ id }) => id));
        return {
          lines: known.lines && Object.freeze(worstFirst(known.lines.filter(({ id }) => ids.has(id)))),
          mistake,
        };
      },
    );
    return {
      safety,
      shown,
      isShown: () => store.vms.length > 0 && !UNAVAILABLE.includes(safety().problem?.status ?? 0),
      isLong: () => store.vms.length > FIRST || Boolean(typed.text),
      isScoped: () => hasScope(store.session),
      counts: () => stateCounts(safety().lines ?? []),
      filter: (/** @type {string} */ text) => Object.assign(typed, { text }),
      rules: {
        label: "Safety rules…",
        reason: hasScope(store.session) ? missingRight(store.session, "operator") : "",
        run: async () => (await import("../actions/safety-rules.js")).showRules(),
      },
      list: longTable(
        {
          caption: "Safety",
          empty: "No VM matches.",
          rows: () => shown().lines,
          key: ({ id }) => id,
          columns: COLUMNS,
        },
        FIRST,
      ),
    };
  });
