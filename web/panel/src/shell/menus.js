// The menus of the shell: the account with its settings, the help, and the pages that do not fit into a phone's bar.
import { send } from "../api/client.js";
import { tokenText } from "../logic/history.js";
import { isUser } from "../logic/rights.js";
import { dayAndTime } from "../logic/sso.js";
import { applyTheme, recall, remember } from "../store/preferences.js";
import { go } from "../store/route.js";
import { signOut } from "../store/session.js";
import { store } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { PLACES } from "./pages.js";

/** @param {string} text @returns {Piece} */
const typed = (text) => ({ text, class: "mono" });

export function showHelp() {
  ask({
    title: "Keys and search",
    text: "A VM is listed if it matches all words of the search.",
    lines: [
      [typed("/ or Ctrl+K"), "Search VMs"],
      [typed("?"), "Show this help"],
      [typed("Esc"), "Close a dialog"],
      [typed("web"), "Part of the name"],
      [typed("web-*"), "The whole name"],
      [typed("10.77.1."), "Start of the address"],
      [typed("node=n1 status=running"), "Node and state"],
      [typed("safety=short"), "Safety: safe, healing, short or none"],
      [typed("template=debian-13"), "Template"],
      [typed('team="web shop"'), "Label"],
    ],
  });
}

async function showSignInLink() {
  /** @type {{urls: string[], expires_at: string}} */
  const { urls, expires_at } = await send("POST", "/session/links");
  const minutes = Math.round((Date.parse(expires_at) - store.now) / 60_000);
  ask({
    title: "Sign in on another device",
    text: `Scan the code, or open one of the links. It gives your rights, works once, and expires in ${minutes} minutes.`,
    qr: urls[0],
    copies: urls.slice(0, 3).map((text) => ({ what: "link", text })),
  });
}

function chooseTheme() {
  const options = [
    { value: "", label: "As the system" },
    { value: "light", label: "Light" },
    { value: "dark", label: "Dark" },
  ];
  ask({
    title: "Theme",
    fields: [{ name: "theme", label: "Colours", kind: "select", options, value: recall("theme") }],
    submit: "Use this theme",
    run({ theme }) {
      remember("theme", theme);
      applyTheme();
    },
  });
}

/** @returns {Action[]} */
function accountActions() {
  const noQuorum = store.cluster?.quorum === false ? "A link can only be created while the cluster has a quorum." : "";
  const byProxy = store.session?.cookie ? "" : "waifuctl panel signs you in. Stop it to end the session.";
  return [
    { label: "Sign in on your phone or another node…", reason: noQuorum, run: showSignInLink },
    { label: "Approve a login of waifuctl", run: () => go("/approve") },
    { label: "Theme…", run: chooseTheme },
    ...(isUser(store.session) ? [] : [{ label: "Keys and search…", run: showHelp }]),
    { label: "Sign out", reason: byProxy, run: signOut },
  ];
}

function signedInAs() {
  const { name = "", person, role, expires_at } = store.session ?? {};
  const end = expires_at ? ` The session ends ${dayAndTime(expires_at, store.now)}.` : "";
  return `Signed in as ${tokenText(name, person)}, with the role ${role}.${end}`;
}

export function showAccount() {
  ask({ title: "Account and settings", text: signedInAs(), menu: accountActions });
}

export function showMore() {
  const pages = PLACES.filter((place) => !place.icon).map(({ title, href }) => ({ label: title, run: () => go(href) }));
  ask({ title: "More", text: signedInAs(), menu: () => [...pages, ...accountActions()] });
}
