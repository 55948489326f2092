// Adding, changing and removing a backup target, and its recovery sheet.
import { problemOf, request, send } from "../../api/client.js";
import { targetKind, targetRequest } from "../../logic/backup-forms.js";
import { count, sizeInput } from "../../logic/format.js";
import { ask } from "../../ui/dialog.js";
import { save } from "../../ui/download.js";

/** @type {Field} */
const CA = {
  name: "ca",
  kind: "lines",
  label: "Certificate of the server's CA",
  hint: "As PEM. Only needed if the nodes do not trust the server already.",
};

/** @type {Record<string, {title: string, location: Omit<Field, "name">, fields: Field[]}>} */
const KINDS = {
  directory: {
    title: "A directory",
    location: { label: "Path", hint: "An absolute path. Mount the same share there on every node." },
    fields: [],
  },
  s3: {
    title: "An S3 bucket",
    location: { label: "URL", hint: "https://HOST/BUCKET, optionally followed by /PREFIX." },
    fields: [
      { name: "user", label: "Access key" },
      { name: "secret", label: "Secret key", kind: "password" },
      { name: "region", label: "Region", hint: "Optional." },
      CA,
    ],
  },
  rest: {
    title: "A restic REST server",
    location: { label: "URL", hint: "https://HOST:PORT/PATH, without the user and the password." },
    fields: [{ name: "user", label: "User" }, { name: "secret", label: "User's password", kind: "password" }, CA],
  },
};

/** @param {string} name */
const pathOf = (name) => `/backup-targets/${encodeURIComponent(name)}`;

/** @param {string} kind @param {Api.BackupTarget} [target] @returns {Field[]} */
const fieldsOf = (kind, target) => [
  { ...KINDS[kind].location, name: "location", value: target?.location, required: true },
  ...KINDS[kind].fields,
  {
    name: "password",
    kind: "password",
    label: "Password of the repository",
    hint: target
      ? "Only if it was changed with restic."
      : "Only for an existing repository. A new one gets a random password.",
  },
  {
    name: "rate",
    label: "Read limit per second",
    value: target ? sizeInput(target.rate) || "0" : "100M",
    hint: "How fast a node reads for a backup or a weekly check. 0 means no limit.",
  },
];

/** @param {string} name @param {string} kind @param {Record<string, string>} values @param {FormData} form */
async function setTarget(name, kind, values, form) {
  // A password may begin or end with a space.
  const secrets = { password: String(form.get("password")), secret: String(form.get("secret") ?? "") };
  /** @type {Api.BackupTarget} */
  const target = await send("PUT", pathOf(name), targetRequest(kind, { ...values, ...secrets }));
  if (target.sheet_confirmed) return;
  await showSheet(target).catch((error) =>
    ask({ title: `${name} was saved, but its recovery sheet could not be read`, problem: problemOf(error) }),
  );
}

/** @param {Api.BackupTarget} target */
export async function showSheet({ name, sheet_confirmed }) {
  const text = await (await request(`${pathOf(name)}/sheet`, { headers: { accept: "text/plain" } })).text();
  /** @type {Partial<Dialog>} */
  const confirmation = {
    fields: [{ name: "kept", kind: "check", label: "I keep a copy outside the cluster", required: true }],
    submit: "Confirm",
    cancel: "Later",
    run: () => send("POST", `${pathOf(name)}/confirm`),
  };
  ask({
    title: `Recovery sheet of ${name}`,
    text: "If the cluster is lost, its backups can only be read with this sheet. Anyone who has it can read them, so keep it in a safe place, such as a password manager.",
    copies: [{ what: "recovery sheet", text }],
    action: {
      label: "Download the sheet",
      run: () => save(`waifud-recovery-${name}.txt`, text),
    },
    ...(sheet_confirmed ? {} : confirmation),
  });
}

/** @param {readonly Api.BackupTarget[]} targets */
export function askToAdd(targets) {
  /** @param {string} kind */
  const askForSettings = (kind) =>
    ask({
      title: `Add a target: ${KINDS[kind].title.replace("A", "a")}`,
      fields: [{ name: "name", label: "Name", required: true }, ...fieldsOf(kind)],
      submit: "Add the target",
      run(values, form) {
        // The same request would change the existing target.
        if (targets.some(({ name }) => name === values.name))
          throw new Error(`the target ${values.name} exists already`);
        return setTarget(values.name, kind, values, form);
      },
    });
  ask({
    title: "Add a target",
    text: "Where should the backups be kept? Choose a place that does not fail together with the nodes.",
    menu: () =>
      Object.entries(KINDS).map(([kind, { title }]) => ({ label: `${title}…`, run: () => askForSettings(kind) })),
    cancel: "Cancel",
  });
}

/** @param {Api.BackupTarget} target */
export function askToEdit(target) {
  const kind = targetKind(target.location);
  ask({
    title: `Edit the target ${target.name}`,
    text: kind === "directory" ? "" : "Credentials that you leave empty stay as they are, unless the URL changes.",
    fields: fieldsOf(kind, target),
    submit: "Save",
    run: (values, form) => setTarget(target.name, kind, values, form),
  });
}

/** @param {Api.BackupTarget} target */
export function askToRemove({ name, backups, sheet_confirmed }) {
  const warning = sheet_confirmed ? "" : " You have not confirmed that you have the sheet.";
  ask({
    title: `Remove the target ${name}?`,
    text: `The cluster forgets its password, its schedules and its ${count(backups, "backup")}. The data stays in the repository, and can then only be read with the recovery sheet.${warning}`,
    confirm: name,
    submit: `Remove ${name}`,
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", pathOf(name)),
  });
}
