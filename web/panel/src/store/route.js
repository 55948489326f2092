// The address of the page as reactive state, and navigation without loading a new document.
import Alpine from "@alpinejs/csp";
import { query } from "../logic/addresses.js";

function current() {
  const parts = location.pathname.split("/").filter(Boolean);
  return {
    parts,
    query: Object.fromEntries(new URLSearchParams(location.search)),
    page: location.pathname + location.search,
  };
}

export const route = Alpine.reactive(current());

/** @param {string} page a path with an optional query @param {{replace?: boolean}} [options] */
export function go(page, { replace = false } = {}) {
  const pathBefore = location.pathname;
  if (replace || page === route.page) history.replaceState(null, "", page);
  else history.pushState(null, "", page);
  Object.assign(route, current());
  if (location.pathname !== pathBefore) scrollTo(0, 0);
}

/** Changes parts of the query without a new entry in the history. @param {Record<string, string>} values */
export function setQuery(values) {
  go(location.pathname + query({ ...route.query, ...values }), { replace: true });
}

export function followLinks() {
  addEventListener("popstate", () => Object.assign(route, current()));
  document.addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const isPlainClick = !(event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
    if (!link || !isPlainClick || link.origin !== location.origin || link.target || link.download || link.hash) return;
    event.preventDefault();
    go(link.pathname + link.search);
  });
}
