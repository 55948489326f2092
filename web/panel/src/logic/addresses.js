// The addresses of the panel's pages, on this node and on others.

/** A query string without the empty values. @param {Record<string, string | undefined>} values */
export function query(values) {
  const given = Object.entries(values).flatMap(([key, value]) => (value ? [[key, value]] : []));
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

/** One term of a filter, quoted if necessary. @param {string} key @param {string} value */
export function filterTerm(key, value) {
  return /^[^\s"\\]+$/.test(value) ? `${key}=${value}` : `${key}="${value.replace(/["\\]/g, "\\$&")}"`;
}

/** The list of VMs with one filter term. @param {string} key @param {string} value */
export const vmsWith = (key, value) => `/vms${query({ q: filterTerm(key, value) })}`;

/** Links to the VMs that share each label. @param {Record<string, string>} labels @returns {Cell[]} */
export function labelLinks(labels) {
  return Object.entries(labels).flatMap(([key, value]) => [
    { text: `${key}=${value}`, href: vmsWith(`label.${key}`, value), class: "label-link" },
    " ",
  ]);
}

/** The page of an object, if its kind has one. @param {string} kind @param {string | undefined} name */
export function objectPage(kind, name) {
  return name && ["vm", "node", "template"].includes(kind) ? `/${kind}s/${encodeURIComponent(name)}` : undefined;
}

/** Where to go after signing in: `next` if it is a page of this panel. @param {string | undefined} next */
export function pageAfterSignIn(next) {
  return next &&
    /^\/(?:create|import|snapshots|vms|templates|nodes|backups|alerts|tasks|network|access|settings|approve)(?:\/[\w-][\w.-]*)*(?:\?.*)?$/.test(
      next,
    )
    ? next
    : "/";
}

/**
 * A page on another node.
 * @param {ClusterNode} node @param {string} page
 */
export function onNode(node, page) {
  const origin = node.panel ?? "";
  return /^https:\/\/[\w.:[\]-]+$/.test(origin) ? origin + page : undefined;
}
