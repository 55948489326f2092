// A list of backups, newest first.
import { earlierMark, madeAt, proofText, shortId, subjectOf } from "../logic/backups.js";
import { capitalized, sentence, size } from "../logic/format.js";
import { memo } from "../logic/memo.js";
import { store } from "../store/store.js";
import { longTable } from "./long-table.js";

/** @type {Record<string, string>} */
const GUESTS = { off: "while off", frozen: "frozen", running: "like after a power cut" };

/** @param {Api.Backup} backup @returns {Cell} */
const title = (backup) => [{ text: shortId(backup), class: "mono" }, earlierMark(backup)];

/** @param {Api.Backup} backup @returns {Cell} */
function condition(backup) {
  if (backup.deleting) return { shape: "busy", text: "Deleting" };
  if (backup.outside_scope) return "Made before the VM was yours";
  if (backup.damage)
    return [
      { shape: "failed", text: "Damaged" },
      { text: sentence(backup.damage), class: "reason" },
    ];
  if (backup.boot_test?.result === "failed")
    return [
      { shape: "failed", text: "Does not boot" },
      { text: sentence(backup.boot_test.reason ?? ""), class: "reason" },
    ];
  return backup.verified_at ? proofText(backup, store.now) : "Not verified";
}

/** @param {Api.Backup} backup */
function origin({ vm, scheduled, guest, copy_of }) {
  const parts = [
    scheduled ? "Scheduled" : "Manual",
    copy_of && `copy of ${copy_of.slice(0, 8)}`,
    vm && (GUESTS[guest] ?? guest),
  ];
  return parts.filter(Boolean).join(", ");
}

/**
 * @param {object} list
 * @param {() => readonly Api.Backup[] | undefined} list.rows oldest first, as the API lists them
 * @param {(backup: Api.Backup) => Action[]} list.actions @param {string} list.empty @param {boolean} [list.hasSubjects]
 */
export function backupTable({ rows, actions, empty, hasSubjects }) {
  /** @type {import("./table.js").Column<Api.Backup>[]} */
  const columns = [
    { title: "Backup", cell: title },
    { title: "Made", class: "lead nowrap", cell: (backup) => capitalized(madeAt(backup, store.now)) },
    ...(hasSubjects ? [{ title: "Of", class: "names", cell: subjectOf }] : []),
    { title: "Target", class: "names", cell: (backup) => backup.target },
    { title: "Size", class: "num mid", cell: (backup) => size(backup.size) },
    { title: "Kind", class: "soft wide", cell: origin },
    { title: "Proof", cell: condition },
  ];
  return longTable({
    caption: "Backups",
    empty,
    rows: memo(
      () => [rows()],
      (backups) => backups && [...backups].reverse(),
    ),
    key: ({ id }) => id,
    columns,
    actions,
  });
}
