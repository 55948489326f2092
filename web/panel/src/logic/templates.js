// Templates that are installers.

export const NO_ISO = "No template is an ISO image. Add one on the page Templates.";

/** @param {Api.Template} template */
export const isIso = (template) => template.versions[0]?.format === "iso";

/** @param {Api.Template} template */
export const templateLabel = (template) => template.name + (isIso(template) ? " (ISO)" : "");
