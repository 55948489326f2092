// Every backup, also those of deleted VMs and of the cluster's state: /backups/all?q=TEXT.
import { backupActions } from "../../actions/backups/one.js";
import { subjectOf } from "../../logic/backups.js";
import { memo } from "../../logic/memo.js";
import { resource } from "../../store/resource.js";
import { route, setQuery } from "../../store/route.js";
import { backupTable } from "../../ui/backup-table.js";
import { view } from "../../ui/view.js";
import html from "./all.html";

export default view(html, (life) => {
  /** @type {import("../../store/resource.js").Resource<Api.Backup[]>} */
  const backups = resource(life, () => "/backups");
  const rows = memo(
    () => [backups.value, (route.query.q ?? "").trim().toLowerCase()],
    (all, text) =>
      all?.filter(
        (backup) =>
          subjectOf(backup).toLowerCase().includes(text) || backup.target === text || backup.id.startsWith(text),
      ),
  );
  return {
    route,
    backups,
    search: (/** @type {string} */ q) => setQuery({ q }),
    list: backupTable({ rows, actions: backupActions, empty: "No backups were found.", hasSubjects: true }),
  };
});
