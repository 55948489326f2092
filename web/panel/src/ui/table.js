// A table with a row header, cells and actions. On a phone each row becomes a card of two lines.
import html from "./table.html";
import { view } from "./view.js";

/**
 * Classes of a column: `num` aligns it to the right; `wide`, `mid` and `drop` hide it on narrower and narrower screens;
 * `lead` puts it beside the name on a phone. With `isLabelled`, a phone shows the title before the value.
 * @template Row
 * @typedef {{title: string, cell(row: Row): Cell, class?: string, isLabelled?: boolean}} Column
 */

/**
 * @template Row
 * @param {object} table
 * @param {string} table.caption
 * @param {() => readonly Row[] | undefined} table.rows undefined while they are not known
 * @param {(row: Row) => string | number} table.key
 * @param {Column<NoInfer<Row>>[]} table.columns the first is the row header
 * @param {(row: Row) => Action[]} [table.actions]
 * @param {string} [table.empty] the text for no rows
 */
export function table({ caption, rows, key, columns: [head, ...columns], actions, empty = "" }) {
  return view(html, () => ({
    table: { caption, key, head, columns, actions, empty, hasActions: Boolean(actions) },
    tableRows: () => rows() ?? [],
    isLoading: () => !rows(),
    isEmpty: () => rows()?.length === 0,
  }));
}
