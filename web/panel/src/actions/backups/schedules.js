// Adding, changing and ending schedules of backups, and their table.

import { scheduleFor } from "../../logic/backup-forms.js";
import { everyText, nextRun, scheduleSubject } from "../../logic/backups.js";
import { CLUSTER_STATE } from "../../logic/coverage.js";
import { LABELS_HINT } from "../../logic/labels.js";
import { store, vmIdOf, whyNoChange } from "../../store/store.js";
import { ask, optionsOf } from "../../ui/dialog.js";
import { table } from "../../ui/table.js";
import { AT_ONCE, atField, refuseSecond, saveSchedule, timeField } from "../retention.js";
import { targetField, whyNoTarget } from "./rights-and-fields.js";

/** @param {Api.BackupSchedule} schedule @param {string} now */
const put = (schedule, now) => saveSchedule("/backup-schedules", schedule, now);

/** @param {Record<string, string>} values */
const ruleOf = ({ every, keep, at, verify_at, boot_test, copy_to }) => ({
  every,
  keep,
  at: at || undefined,
  verify_at: verify_at || undefined,
  boot_test: boot_test || undefined,
  copy_to: copy_to || undefined,
});

/** @param {Api.BackupSchedule} schedule @param {readonly Api.BackupTarget[]} targets @returns {Field} */
function copyField({ target, copy_to }, targets) {
  const others = targets.filter(({ name, read_only }) => name !== target && !read_only).map(({ name }) => name);
  return {
    name: "copy_to",
    label: "Copy them to",
    kind: "select",
    value: copy_to ?? "",
    options: [
      { value: "", label: "No second target" },
      ...optionsOf([...new Set([...others, ...(copy_to ? [copy_to] : [])])]),
    ],
    hint: "The copies expire there by the same rule. Deleting a backup does not delete its copy.",
  };
}

const BOOT_HINT = "Optional, only for VMs. It boots without a network where there is room, and its screen is saved.";

/** @param {Api.BackupSchedule} schedule @param {readonly Api.BackupTarget[]} targets @returns {Promise<Field[]>} */
const ruleFields = async (
  { every = "1d", keep = "7d,4w", at, verify_at, boot_test, cluster, ...schedule },
  targets,
) => [
  { name: "every", label: "Make one every", value: every, required: true, hint: "For example 1h, 1d or 1w." },
  await atField(at),
  {
    name: "keep",
    label: "Keep",
    value: keep,
    required: true,
    hint: "7d,4w keeps one for each of the last 7 days and 4 weeks. Other scheduled backups are deleted.",
  },
  timeField("verify_at", "Verify the newest at", verify_at, "Optional. Without a time, that is done once a week."),
  ...(cluster ? [] : [timeField("boot_test", "Boot the newest at", boot_test, BOOT_HINT)]),
  copyField(schedule, targets),
  AT_ONCE,
];

/** @returns {Field[]} */
const subjectFields = () => [
  {
    name: "what",
    label: "Back up",
    kind: "select",
    options: [
      { value: "all", label: "All VMs" },
      { value: "labels", label: "VMs with these labels" },
      ...(whyNoChange("admin") ? [] : [{ value: "cluster", label: CLUSTER_STATE }]),
    ],
    hint: "To schedule a single VM, use the tab Backups on its page.",
  },
  { name: "labels", label: "Labels", kind: "lines", hint: LABELS_HINT },
];

/** @param {readonly Api.BackupTarget[] | undefined} targets @param {Vm} [vm] @returns {Action} */
export function addSchedule(targets, vm) {
  const run = async () =>
    ask({
      title: vm ? `Schedule backups of ${vm.name}` : "Schedule backups",
      fields: [...(vm ? [] : subjectFields()), targetField(targets ?? []), ...(await ruleFields({}, targets ?? []))],
      submit: "Save the schedule",
      async run({ target, now, ...values }) {
        const subject = { ...(vm ? { vm: vm.name } : scheduleFor(values)), target };
        await refuseSecond("/backup-schedules", subject);
        return put({ ...subject, vm: vm?.id, ...ruleOf(values) }, now);
      },
    });
  return { label: "Add a schedule…", reason: whyNoChange("operator") || whyNoTarget(targets), run };
}

/** @param {Api.BackupSchedule} schedule @param {readonly Api.BackupTarget[]} targets @returns {Action[]} */
function scheduleActions(schedule, targets) {
  const { labels, cluster, target } = schedule;
  const vm = vmIdOf(schedule.vm);
  const which = `${scheduleSubject(schedule)} to ${target}`;
  const reason =
    whyNoChange(cluster ? "admin" : "operator") || (schedule.vm && !vm ? `There is no VM ${schedule.vm}.` : "");
  /** @type {Dialog} */
  const edit = {
    title: which,
    submit: "Save the schedule",
    run: (values) => put({ vm, labels, cluster, target, ...ruleOf(values) }, values.now),
  };
  /** @type {Dialog} */
  const end = {
    title: "End this schedule?",
    text: "It makes no more backups.",
    lines: [[scheduleSubject(schedule), `every ${everyText(schedule)} to ${target}`]],
    fields: [AT_ONCE],
    submit: "End the schedule",
    cancel: "Keep it",
    risk: true,
    run: ({ now }) => put({ vm, labels, cluster, target }, now),
  };
  return [
    {
      label: "Edit…",
      name: `Edit the schedule: ${which}`,
      reason,
      run: async () => ask({ ...edit, fields: await ruleFields(schedule, targets) }),
    },
    { label: "End…", name: `End the schedule: ${which}`, reason, run: () => ask(end) },
  ];
}

/** @param {() => readonly Api.BackupSchedule[] | undefined} rows @param {() => readonly Api.BackupTarget[] | undefined} targets */
export const scheduleTable = (rows, targets) =>
  table({
    caption: "Schedules",
    empty: "No backups are made automatically.",
    rows,
    key: ({ vm, labels, cluster, target }) => JSON.stringify([vm, labels, cluster, target]),
    columns: [
      { title: "For", cell: scheduleSubject },
      {
        title: "Target",
        isLabelled: true,
        cell: ({ target, copy_to }) => (copy_to ? `${target}, copied to ${copy_to}` : target),
      },
      { title: "Every", isLabelled: true, cell: everyText },
      { title: "Next, your time", isLabelled: true, cell: (schedule) => nextRun(schedule, store.now) },
      { title: "Keep", isLabelled: true, cell: ({ keep }) => keep },
      { title: "Verify", isLabelled: true, cell: ({ verify_at = "weekly" }) => verify_at },
      { title: "Boot test", isLabelled: true, cell: ({ boot_test = "none" }) => boot_test },
    ],
    actions: (schedule) => scheduleActions(schedule, targets() ?? []),
  });
