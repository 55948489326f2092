// A document that only one view needs. It is read again after every change in the cluster, and keeps its last value
// when a read fails.
import Alpine from "@alpinejs/csp";
import { problemOf, read } from "../api/client.js";
import { coalesce } from "./coalesce.js";
import { store } from "./store.js";

/**
 * @template T
 * @typedef {{value: T | undefined, problem: Problem | undefined}} Resource
 */

/**
 * @template T
 * @param {Life} life
 * @param {() => string} path an empty path reads nothing
 * @param {object} [options]
 * @param {number} [options.seconds] the time between reads without a change
 * @param {boolean} [options.followsChanges]
 * @param {() => number} [options.revision] grows with the changes that it follows
 * @returns {Resource<T>}
 */
export function resource(life, path, { seconds = 30, followsChanges = true, revision = () => store.revision } = {}) {
  /** @type {Resource<T>} */
  const state = Alpine.reactive({ value: undefined, problem: undefined });
  let shown = "";
  const load = coalesce(async () => {
    const wanted = path();
    if (!wanted || life.signal.aborted) return;
    const outcome = await read(wanted).then(
      (value) => ({ value, problem: undefined }),
      (error) => ({ problem: problemOf(error) }),
    );
    if (wanted !== path()) return;
    // The value of another path would look like an answer to this one.
    Object.assign(state, wanted === shown ? {} : { value: undefined }, outcome);
    shown = wanted;
  }, 300);
  life.watch(() => `${path()} ${followsChanges && revision()}`, load);
  life.every(seconds * 1000, load);
  return state;
}
