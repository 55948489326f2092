// Where alerts and failed backups are reported. The API hides the secret parts of the URLs, so forms cannot show them.
import { send } from "../api/client.js";
import { missingRight } from "../logic/rights.js";
import { enqueue } from "../store/queue.js";
import { resource } from "../store/resource.js";
import { store, whyNoChange, whyNotAllowed } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";
import html from "./alerts.html";

/**
 * `request` without values removes the channel.
 * @typedef {{name: string, destination?: string, fields: Field[], request(values: Record<string, string>): Api.NotifySettings}} Channel
 */

/** @param {Api.NotifySettings} settings @returns {Channel[]} */
const channels = ({ webhook, ntfy, mail, heartbeat }) => [
  {
    name: "Webhook",
    destination: webhook,
    fields: [{ name: "url", label: "URL", required: true, hint: "It gets a POST with JSON." }],
    request: ({ url = "" }) => ({ webhook: url }),
  },
  {
    name: "ntfy",
    destination: ntfy,
    fields: [{ name: "url", label: "URL", required: true, hint: "With the topic: https://ntfy.example.com/rack" }],
    request: ({ url = "" }) => ({ ntfy: url }),
  },
  {
    name: "Mail",
    destination: mail && `${mail.to} through ${mail.server}`,
    fields: [
      {
        name: "server",
        label: "Server",
        required: true,
        hint: "smtp://HOST, smtp+starttls://USER:PASSWORD@HOST or smtps://USER:PASSWORD@HOST, optionally with a port.",
      },
      { name: "from", label: "From", value: mail?.from, required: true },
      { name: "to", label: "To", value: mail?.to, required: true },
    ],
    request: ({ server = "", from = "", to = "" }) => ({ mail: { server, from, to } }),
  },
  {
    name: "Heartbeat",
    destination: heartbeat,
    fields: [
      { name: "url", label: "URL", required: true, hint: "It gets a GET every minute while the cluster works." },
    ],
    request: ({ url = "" }) => ({ heartbeat: url }),
  },
];

/** @param {Channel} channel @returns {Action[]} */
function channelActions({ name, destination, fields, request }) {
  const reason = whyNoChange("admin");
  const what = `alerts by ${name.toLowerCase()}`;
  /** @param {Record<string, string>} values */
  const run = (values) => send("PUT", "/notify", request(values));
  const set = () => ask({ title: `Set up ${what}`, fields, submit: "Save", run });
  const end = () => ask({ title: `End ${what}?`, submit: "End them", cancel: "Keep them", risk: true, run });
  return [
    { label: "Set up…", name: `Set up ${what}`, reason, run: set },
    ...(destination ? [{ label: "End…", name: `End ${what}`, reason, run: end }] : []),
  ];
}

export default view(html, (life) => {
  const whyHidden = missingRight(store.session, "admin");
  /** @type {import("../store/resource.js").Resource<Api.NotifySettings>} */
  const settings = resource(life, () => (whyHidden ? "" : "/notify?all=true&named=true"));
  return {
    settings,
    whyHidden,
    rename: () => ({
      label: "Name the cluster…",
      reason: whyNoChange("admin"),
      run: () =>
        ask({
          title: "Name the cluster",
          fields: [
            {
              name: "name",
              label: "Name",
              value: settings.value?.name,
              hint: "Subjects begin with it, or with waifud.",
            },
          ],
          submit: "Save",
          run: (values) => send("PUT", "/notify", values),
        }),
    }),
    test: () => ({
      label: "Send a test",
      reason:
        whyNotAllowed("admin") ||
        (channels(settings.value ?? {}).some((one) => one.destination) ? "" : "Nothing is set up."),
      run: () => enqueue("Send a test alert", () => send("POST", "/notify/test").then(() => "It was sent.")),
    }),
    list: table({
      caption: "Alerts",
      rows: () => settings.value && channels(settings.value),
      key: ({ name }) => name,
      columns: [
        { title: "By", cell: ({ name }) => name },
        { title: "To", cell: ({ destination }) => destination ?? "Not set up" },
      ],
      actions: channelActions,
    }),
  };
});
