// Asks before the tab is closed while it holds work that would be lost.

/** @param {() => boolean} hasUnsavedWork */
export function warnBeforeClosing(hasUnsavedWork) {
  addEventListener("beforeunload", (event) => {
    if (hasUnsavedWork()) event.preventDefault();
  });
}
