// Renders only the rows of a long list that are near the viewport. Two spacers stand for the others.
import Alpine from "@alpinejs/csp";
import { memo } from "../../logic/memo.js";
import { rowWindow } from "../../logic/order.js";

/** Shorter lists are rendered whole, so that the browser's own search finds every row. */
const WHOLE_MAX = 80;
/** How far beyond the viewport rows are rendered, in pixels. */
const MARGIN = 400;
/** The window moves in steps, so that most frames of a scroll change no element. */
const STEP = 200;

/** @param {Life} life @param {() => readonly Vm[]} vms */
export function windowed(life, vms) {
  const layout = Alpine.reactive({ top: 0, height: innerHeight, rowHeight: 32, columns: 11 });
  /** The heights of rows that have been rendered: a row with a reason is higher. @type {Map<string, number>} */
  const heights = new Map();

  function measure() {
    const rows = /** @type {NodeListOf<HTMLElement>} */ (life.root.querySelectorAll(".vms [data-id]"));
    const measured = [...rows].map((row) => {
      const { height } = row.getBoundingClientRect();
      heights.set(row.dataset.id ?? "", height);
      return height;
    });
    const heads = /** @type {NodeListOf<HTMLElement>} */ (life.root.querySelectorAll(".vms thead th"));
    const scrolled = -(life.root.querySelector(".spacer")?.getBoundingClientRect().top ?? 0);
    Object.assign(layout, {
      top: Math.round(scrolled / STEP) * STEP,
      height: innerHeight,
      rowHeight: measured.length ? Math.min(...measured) : layout.rowHeight,
      // A cell that spans hidden columns would add empty ones to a table with a fixed layout.
      columns: [...heads].filter((head) => head.offsetParent).length || layout.columns,
    });
  }

  addEventListener("scroll", measure, { signal: life.signal, passive: true });
  addEventListener("resize", measure, { signal: life.signal });
  life.watch(() => vms().length, measure);

  const range = memo(
    () => [vms(), layout.top, layout.height, layout.rowHeight],
    (all, top, height, rowHeight) => {
      if (all.length <= WHOLE_MAX) return { first: 0, end: all.length, above: 0, below: 0 };
      return rowWindow(
        all.map((vm) => heights.get(vm.id) ?? rowHeight),
        top - MARGIN,
        top + height + MARGIN,
      );
    },
  );
  return memo(
    () => [vms(), range().first, range().end, range().above, range().below, layout.columns],
    (all, first, end, above, below, columns) => ({ vms: all.slice(first, end), above, below, columns }),
  );
}
