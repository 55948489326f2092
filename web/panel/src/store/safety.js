// How safe each VM is. The node works that out for all VMs at once, so changes lead to a read only every few seconds.
import Alpine from "@alpinejs/csp";
import { memo } from "../logic/memo.js";
import { resource } from "./resource.js";
import { store } from "./store.js";

const PAUSE = 5000;

/** @param {Life} life @param {() => boolean} [isWanted] */
export function followSafety(life, isWanted = () => true) {
  const seen = Alpine.reactive({ revision: store.revision });
  life.every(PAUSE, () => Object.assign(seen, { revision: store.revision }));
  /** @type {import("./resource.js").Resource<Api.VmSafety[]>} */
  const answer = resource(life, () => (isWanted() ? "/safety" : ""), { seconds: 15, revision: () => seen.revision });
  return memo(
    () => [answer.value, answer.problem],
    (value, problem) => ({ lines: value && Alpine.raw(value), problem }),
  );
}
