// Saving a schedule of snapshots or backups. The cluster delays a smaller retention rule by seven days.
import { hooks, read, send } from "../api/client.js";
import { everyText, inZone, isSameSchedule } from "../logic/backups.js";
import { CLOCK_TIME } from "../logic/splits.js";

/** @param {string} name @param {string} label @param {string | undefined} value @param {string} hint @returns {Field} */
export const timeField = (name, label, value, hint) => ({ name, label, value, hint, split: CLOCK_TIME });

/** It names the cluster's zone if that can be read. @param {string | undefined} value */
export async function atField(value) {
  const settings = await read("/cluster/settings").catch(() => undefined);
  return timeField("at", "At", value, `Optional. The time of day${inZone(settings)}. The page Nodes sets the zone.`);
}

/** @type {Field} */
export const AT_ONCE = {
  name: "now",
  kind: "check",
  label: "Apply a smaller retention rule at once",
  hint: "Otherwise it takes effect in seven days. Whatever it does not keep is deleted for good.",
};

/**
 * A form that adds a schedule has not shown the one that it would replace.
 * @param {string} path @param {Api.BackupSchedule} wanted its `vm` is a name
 */
export async function refuseSecond(path, wanted) {
  /** @type {Api.BackupSchedule[]} */
  const all = await read(`${path}?times=true`);
  const old = all.find((schedule) => isSameSchedule(schedule, wanted));
  if (!old) return;
  throw new Error(
    `there is a schedule for this already: every ${everyText(old)}, keeping ${old.keep}. Edit that one instead. One rule can keep several rhythms, such as 7d,4w,12mo`,
  );
}

/**
 * Saves a whole schedule.
 * @param {"/snapshot-schedules" | "/backup-schedules"} path
 * @param {Api.BackupSchedule} schedule its `vm` is an id @param {string} now the value of `AT_ONCE`
 */
export async function saveSchedule(path, schedule, now) {
  const vmId = schedule.vm;
  if (!now) return send("PUT", `${path}?replace=true`, schedule, { vmId });
  // The warning about the delay is true only if the second request fails.
  let warning = "";
  await send("PUT", `${path}?replace=true`, schedule, { vmId, onWarning: (text) => (warning = text) });
  await send("POST", `${path}/now`, schedule, { vmId }).catch((error) => {
    if (warning) hooks.warned(warning, vmId, `PUT ${path}`);
    throw error;
  });
}
