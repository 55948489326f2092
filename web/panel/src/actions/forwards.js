// The list of forwards, with the dialogs that add and delete them: for the whole cluster, or for one VM.
import { send } from "../api/client.js";
import { query } from "../logic/addresses.js";
import { hasClusterCard } from "../logic/cards.js";
import { capitalized } from "../logic/format.js";
import { forwardRequest, guestPorts, openText, readiness, targetText, webUrl } from "../logic/forwards.js";
import { LABELS_HINT, labelsText } from "../logic/labels.js";
import { resource } from "../store/resource.js";
import { store, whyNoChange } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { table } from "../ui/table.js";
import { view } from "../ui/view.js";

const HTML = `<section class="part">
  <div class="bar"><h2>Forwards</h2><button class="btn end" x-action="add()"></button></div>
  <div class="mild" x-problem="forwards.problem"></div>
  <div class="unbroken"><div x-view="list"></div></div>
  <p class="none-yet" :hidden="!note()" x-text="note()"></p>
</section>`;

const NO_CARD = "This VM has no card in the cluster's network, so no forward reaches it.";
const FREE_ADDRESS = "A free address of the hosts' LAN, outside the router's DHCP range.";

/** @type {Field} */
const PORTS = {
  name: "ports",
  label: "Ports",
  hint: "One port or range. 8080:80 forwards port 8080 to the guest's port 80. Other forms: 443, 53/udp, 5000-5010.",
};
/** @type {Field} */
const AT = {
  name: "at",
  label: "Floating address",
  hint: `Optional. ${FREE_ADDRESS} Without one, the ports are opened on every host. ::50 follows the LAN's IPv6 prefix.`,
};
/** @type {Field} */
const FROM = {
  name: "from",
  label: "From",
  hint: "Optional. The networks or addresses that may connect, separated by commas. A host's public address, and a port that the firewall closes, are opened only with these. ::/0 adds IPv6 for everyone.",
};

/** @param {Api.Forward} forward @returns {Cell} */
function webLink(forward) {
  const href = webUrl(forward, location.hostname);
  return href ? { text: href, href, isExternal: true } : "";
}

/** @param {Api.Forward} forward */
function showAdded(forward) {
  /** @type {[Cell, Cell][]} */
  const lines = [
    ["Web page", webLink(forward)],
    ["Open at", openText(forward)],
    ...(forward.warnings ?? []).map((text) => /** @type {[Cell, Cell]} */ (["Warning", text])),
  ];
  const title = `${forward.opening} leads to ${targetText(forward)}`;
  ask({ title, lines: lines.filter(([, value]) => value), isPlan: true });
}

/** @param {string} title @param {Field[]} fields @param {(values: Record<string, string>) => Api.ForwardCreate} request */
function askToAdd(title, fields, request) {
  ask({
    title,
    fields: [...fields, FROM],
    submit: "Add the forward",
    run: async (values) => showAdded(await send("POST", "/net/forwards", request(values))),
  });
}

/** @param {Vm} [vm] without it, the dialog offers all VMs */
function askForVm(vm) {
  const options = store.vms.filter(hasClusterCard).map(({ id, name }) => ({ value: id, label: name }));
  /** @type {Field[]} */
  const choice = vm ? [] : [{ name: "vm", kind: "select", label: "VM", options }];
  const at = { ...AT, hint: `${AT.hint} With one and the ports “all”, the VM gets the whole address.` };
  askToAdd(`Forward to ${vm?.name ?? "a VM"}`, [...choice, PORTS, at], (values) =>
    forwardRequest({ vm: vm?.id ?? String(values.vm) }, values),
  );
}

function askForLabels() {
  /** @type {Field} */
  const labels = {
    name: "labels",
    kind: "lines",
    label: "Labels",
    value: labelsText(store.session?.scope ?? {}),
    hint: `${LABELS_HINT} The ready VMs that have all of them share the connections.`,
  };
  askToAdd("Forward to VMs by label", [labels, { ...PORTS, required: true }, AT], (values) =>
    forwardRequest({}, values),
  );
}

function askForCluster() {
  const at = { ...AT, required: true, hint: `${FREE_ADDRESS} The panel stays there, whichever node is off.` };
  askToAdd("Give the cluster an address", [at], (values) => forwardRequest({ cluster: true }, values));
}

/** @returns {Action[]} */
const targets = () => [
  {
    label: "To a VM…",
    reason: store.vms.some(hasClusterCard) ? "" : "No VM has a card in the cluster's network.",
    run: () => askForVm(),
  },
  { label: "To VMs by label…", run: askForLabels },
  { label: "To the panel and the API…", reason: whyNoChange("admin"), run: askForCluster },
];

/** @param {Vm} [vm] @returns {Action} */
const add = (vm) => ({
  label: "Add a forward…",
  reason: whyNoChange("vm") || (vm && !hasClusterCard(vm) ? NO_CARD : ""),
  run: () => (vm ? askForVm(vm) : ask({ title: "Add a forward", menu: targets })),
});

/** @param {Api.Forward} forward @returns {Action} */
function remove(forward) {
  const name = `Delete the forward ${forward.opening}`;
  const own = forward.at === location.hostname && forward.cluster ? " This page uses that address." : "";
  /** @type {Dialog} */
  const dialog = {
    title: `${name}?`,
    text: `It no longer leads to ${targetText(forward)}, and its open connections end.${own}`,
    submit: "Delete the forward",
    cancel: "Keep it",
    risk: true,
    run: () => send("DELETE", `/net/forwards/${forward.id}`),
  };
  return { label: "Delete…", name, reason: whyNoChange(forward.cluster ? "admin" : "vm"), run: () => ask(dialog) };
}

/** @param {Api.Forward} forward @returns {Cell} */
const target = (forward) =>
  forward.vm ? { text: forward.vm, href: `/vms/${forward.vm}` } : capitalized(targetText(forward));

/** @param {() => Vm} [vm] without it, all forwards are listed */
export function forwardsSection(vm) {
  return view(HTML, (life) => {
    // Readiness and the holder of an address change without events.
    /** @type {import("../store/resource.js").Resource<Api.Forward[]>} */
    const forwards = resource(life, () => `/net/forwards${query({ vm: vm?.().name })}`, { seconds: 5 });
    return {
      forwards,
      add: () => add(vm?.()),
      note() {
        if (vm && !hasClusterCard(vm())) return NO_CARD;
        if (forwards.value?.length !== 0) return "";
        return vm
          ? "Only nodes, VMs and the cluster's laptops reach its address; add a forward to open a port to the LAN."
          : "There are none. A forward opens a port of a VM on every host, or at a floating address of the LAN.";
      },
      list: table({
        caption: "Forwards",
        rows: () => forwards.value,
        key: ({ id }) => id,
        columns: [
          { title: "Opening", cell: ({ opening }) => opening },
          { title: "Web page", cell: webLink },
          { title: "Leads to", isLabelled: true, cell: target },
          { title: "Port", isLabelled: true, cell: guestPorts },
          { title: "From", isLabelled: true, cell: ({ from }) => from?.join(", ") ?? "anywhere" },
          { title: "Open at", cell: (forward) => ({ text: openText(forward), class: "clamp" }) },
          { title: "VMs", cell: readiness },
        ],
        actions: (forward) => [remove(forward)],
      }),
    };
  });
}
