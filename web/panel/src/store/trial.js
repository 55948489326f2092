// Lets the server check a form while the user types, by dry runs.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../api/client.js";

const TYPING_PAUSE = 400;

/**
 * Calls `run` when `key` has stopped changing. Answers for an older key are dropped.
 * @template T @param {Life} life @param {() => string} key an empty key checks nothing @param {() => Promise<T>} run
 * @returns {import("./resource.js").Resource<T>}
 */
export function trial(life, key, run) {
  /** @type {import("./resource.js").Resource<T>} */
  const state = Alpine.reactive({ value: undefined, problem: undefined });
  let timer = 0;
  life.signal.addEventListener("abort", () => clearTimeout(timer));
  life.watch(key, (tried) => {
    clearTimeout(timer);
    if (!tried) return void Object.assign(state, { value: undefined, problem: undefined });
    timer = setTimeout(async () => {
      const outcome = await run().then(
        (value) => ({ value, problem: undefined }),
        (error) => ({ value: undefined, problem: problemOf(error) }),
      );
      if (tried === key()) Object.assign(state, outcome);
    }, TYPING_PAUSE);
  });
  return state;
}
