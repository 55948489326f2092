// Templates that are installers or for apps, and the names of templates.

export const NO_ISO = "No template is an ISO image. Add one on the page Templates.";

/** The cluster builds it. */
export const APP_TEMPLATE = "apps";

/** One for a second instruction set has a suffix. @param {Api.Template} template */
export const isForApps = ({ name }) => /^apps(-arm64|-amd64)?$/.test(name);

/** @param {Api.Template} template */
export const isIso = (template) => template.versions[0]?.format === "iso";

/** "Win11_24H2 (x64).iso" becomes "win11-24h2-x64". @param {string} file */
export const nameFromFile = (file) =>
  file
    .toLowerCase()
    .replace(/(\.(iso|img|raw|qcow2|vmdk|vhdx?|vdi|xz|gz|bz2|zst))+$/, "")
    .replace(/[^a-z0-9.]+/g, "-")
    .slice(0, 63)
    .replace(/^[-.]+|[-.]+$/g, "");

/** @param {Api.Template} template */
export const templateLabel = (template) => template.name + (isIso(template) ? " (ISO)" : "");
