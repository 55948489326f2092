// Joins many requests for the same work into few runs.

/**
 * Returns a function that asks for a run of `work`. Runs never overlap, they are `pause` milliseconds apart, and one
 * always begins after the last request.
 * @param {() => Promise<void>} work @param {number} pause
 */
export function coalesce(work, pause) {
  let isRunning = false;
  let isWanted = false;
  return async () => {
    isWanted = true;
    if (isRunning) return;
    isRunning = true;
    try {
      while (isWanted) {
        isWanted = false;
        await work();
        await new Promise((resolve) => setTimeout(resolve, pause));
      }
    } finally {
      isRunning = false;
    }
  };
}
