// The address of the page as reactive state, and navigation without loading a new document.
import Alpine from "@alpinejs/csp";
import { query } from "../logic/addresses.js";

function current() {
  const parts = location.pathname.split("/").filter(Boolean);
  return {
    parts,
    query: Object.fromEntries(new URLSearchParams(location.search)),
    page: location.pathname + location.search,
    /** The VM that this entry of the history shows, whatever its name is now. @type {string | undefined} */
    vmId: history.state?.vmId,
  };
}

/** `visit` grows when the address changes, unless it only follows a renamed VM. */
export const route = Alpine.reactive({ ...current(), visit: 0 });

/** While this is true, Back stays on the page: it would discard what was typed into a dialog. */
export const guard = { holdsPage: false };

function navigated() {
  const next = current();
  Object.assign(route, next, { visit: route.visit + Number(next.page !== route.page) });
}

/** @param {string} page a path with an optional query @param {{replace?: boolean, vmId?: string}} [options] */
export function go(page, { replace = false, vmId } = {}) {
  const pathBefore = location.pathname;
  if (replace || page === route.page) history.replaceState({ vmId }, "", page);
  else {
    history.replaceState({ ...history.state, top: scrollY }, "");
    history.pushState({ vmId }, "", page);
  }
  navigated();
  if (location.pathname !== pathBefore) scrollTo(0, 0);
}

/** Changes parts of the query without a new entry in the history. @param {Record<string, string>} values */
export function setQuery(values) {
  go(location.pathname + query({ ...route.query, ...values }), { replace: true, vmId: route.vmId });
}

/** Ties the address of a VM's page to that VM, and gives it the VM's present name. @param {Vm} vm */
export function followVm({ id, name }) {
  const path = ["/vms", name, ...route.parts.slice(2)].join("/");
  history.replaceState({ vmId: id }, "", path + location.search + location.hash);
  Object.assign(route, current());
}

/** The browser tries this too, but before the page has its height. @param {number} top */
function scrollBack(top, frames = 60) {
  if (document.documentElement.scrollHeight >= top + innerHeight - 1) scrollTo(0, top);
  else if (frames) requestAnimationFrame(() => scrollBack(top, frames - 1));
}

export function followLinks() {
  addEventListener("popstate", ({ state }) => {
    if (guard.holdsPage) return history.pushState({ vmId: route.vmId }, "", route.page);
    navigated();
    if (state?.top) setTimeout(() => scrollBack(state.top), 50);
  });
  document.addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const isPlainClick = !(event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
    if (!link || !isPlainClick || link.origin !== location.origin || link.target || link.download || link.hash) return;
    event.preventDefault();
    go(link.pathname + link.search);
  });
}
