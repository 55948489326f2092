// Which page belongs to an address. Each page is a module that is loaded on demand.
import { isUser } from "../logic/rights.js";
import { store } from "../store/store.js";

/** @typedef {{title: string, load(): Promise<{default: View}>}} Page */

/** By the first part of the path; a slash stands for further parts. @type {Record<string, Page>} */
const PAGES = {
  "": { title: "Overview", load: () => import("../pages/overview.js") },
  "sign-in": { title: "Sign in", load: () => import("../pages/sign-in.js") },
  approve: { title: "Approve a login", load: () => import("../pages/approve.js") },
  vms: { title: "VMs", load: () => import("../pages/vms/vms.js") },
  "vms/": { title: "VMs", load: () => import("../pages/vm/vm.js") },
  create: { title: "Create a VM", load: () => import("../pages/create/create.js") },
  "create/": { title: "Create", load: () => import("../pages/create/app.js") },
  import: { title: "Import a VM", load: () => import("../pages/import.js") },
  snapshots: { title: "Snapshots", load: () => import("../pages/snapshots.js") },
  templates: { title: "Templates", load: () => import("../pages/templates.js") },
  "templates/": { title: "Templates", load: () => import("../pages/template.js") },
  nodes: { title: "Nodes", load: () => import("../pages/nodes.js") },
  "nodes/": { title: "Nodes", load: () => import("../pages/node.js") },
  backups: { title: "Backups", load: () => import("../pages/backups/backups.js") },
  "backups/": { title: "Backups", load: () => import("../pages/backups/all.js") },
  alerts: { title: "Alerts", load: () => import("../pages/alerts.js") },
  tasks: { title: "Tasks", load: () => import("../pages/tasks.js") },
  network: { title: "Network", load: () => import("../pages/network.js") },
  access: { title: "Access", load: () => import("../pages/access.js") },
  settings: { title: "Settings", load: () => import("../pages/settings.js") },
  "settings/": { title: "Settings", load: () => import("../pages/settings.js") },
};

/** The role `user` gets this in place of all pages about the cluster. @type {Page} */
const USER_PAGE = { title: "VMs", load: () => import("../pages/vm/user.js") };

/** The entries of the top bar. Those with an icon are also in the bar at the bottom of a phone. */
export const PLACES = [
  { title: "Overview", href: "/", icon: "home" },
  { title: "VMs", href: "/vms", icon: "vms" },
  { title: "Templates", href: "/templates" },
  { title: "Nodes", href: "/nodes", icon: "nodes" },
  { title: "Backups", href: "/backups" },
  { title: "Alerts", href: "/alerts" },
  { title: "Network", href: "/network" },
  { title: "Access", href: "/access" },
  { title: "Settings", href: "/settings" },
];

/** @param {readonly string[]} parts of the path @returns {Page | undefined} */
export function pageOf([first = "", ...rest]) {
  if (isUser(store.session) && !["sign-in", "approve"].includes(first)) return USER_PAGE;
  const key = rest.length ? `${first}/` : first;
  return Object.hasOwn(PAGES, key) ? PAGES[key] : undefined;
}

/** Loads all pages, so that they still open after the node has failed. A failure is reported when the page is opened. */
export const preloadPages = () => Promise.allSettled(Object.values(PAGES).map((page) => page.load()));
