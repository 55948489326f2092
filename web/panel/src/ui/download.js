// Hands files to the browser's downloads.

/** @param {string} name @param {string} href */
export function download(name, href) {
  Object.assign(document.createElement("a"), { download: name, href }).click();
}

/** @param {string} name @param {Blob | string} content */
export function save(name, content) {
  // With another type, browsers add an extension to the name.
  const url = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  download(name, url);
  // Safari reads the URL only after the user has allowed the download.
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
