// A table that shows its first rows, and more on request.
import Alpine from "@alpinejs/csp";
import { table } from "./table.js";
import { view } from "./view.js";

const STEP = 50;

const HTML = `<div x-view="list"></div>
<p class="below" :hidden="rest() <= 0"><button class="btn" @click="more()" x-text="moreText()"></button></p>`;

/** @template Row @param {Parameters<typeof table<Row>>[0]} options @param {number} [first] rows */
export function longTable(options, first = STEP) {
  return view(HTML, () => {
    const shown = Alpine.reactive({ rows: first });
    const rest = () => (options.rows()?.length ?? 0) - shown.rows;
    return {
      list: table({ ...options, rows: () => options.rows()?.slice(0, shown.rows) }),
      rest,
      more: () => Object.assign(shown, { rows: shown.rows + STEP }),
      moreText: () => (rest() > STEP ? `Show ${STEP} of the other ${rest()}` : `Show ${rest()} more`),
    };
  });
}
