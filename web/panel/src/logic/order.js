// The order of the list of VMs, and the part of it that is rendered.
import { addressesOf } from "./cards.js";
import { hasFailed, vmState } from "./states.js";

/** @param {Vm} vm */
export const diskTotal = (vm) => Object.values(vm.disks).reduce((sum, bytes) => sum + bytes, vm.disk ?? 0);

/** @type {Record<string, (vm: Vm) => string | number>} */
const KEYS = {
  name: (vm) => vm.name,
  state: (vm) => vmState(vm).text,
  since: (vm) => -Date.parse(vm.status.since ?? "") || 0,
  node: (vm) => vm.node,
  address: (vm) => addressesOf(vm)[0] ?? "",
  cpu: (vm) => vm.status.cpu_percent ?? -1,
  memory: (vm) => vm.status.memory_used ?? -1,
  disk: diskTotal,
  template: (vm) => vm.template.name,
};

const collator = new Intl.Collator("en", { numeric: true });

/** Failed VMs first, then by a column; `-cpu` is descending. @param {readonly Vm[]} vms @param {string} sort */
export function sortVms(vms, sort) {
  const column = sort.replace(/^-/, "");
  const key = Object.hasOwn(KEYS, column) ? KEYS[column] : KEYS.name;
  const direction = sort.startsWith("-") ? -1 : 1;
  return [...vms].sort((a, b) => {
    const [x, y] = [key(a), key(b)];
    const byKey = typeof x === "number" ? x - Number(y) : collator.compare(x, String(y));
    return Number(hasFailed(b)) - Number(hasFailed(a)) || direction * byKey || collator.compare(a.name, b.name);
  });
}

/**
 * Keeps rows where they were, so that nothing moves under the pointer. New VMs go to the end.
 * @param {readonly Vm[]} sorted @param {readonly Vm[]} before
 */
export function keepOrder(sorted, before) {
  const places = new Map(before.map((vm, index) => [vm.id, index]));
  return [...sorted].sort((a, b) => (places.get(a.id) ?? before.length) - (places.get(b.id) ?? before.length));
}

/**
 * The rows between two distances from the top of the list, and the heights of the rows above and below.
 * @param {number[]} heights @param {number} from @param {number} to
 */
export function rowWindow(heights, from, to) {
  const range = { first: 0, end: 0, above: 0, below: 0 };
  let top = 0;
  for (const height of heights) {
    if (top + height <= from) {
      range.first++;
      range.above += height;
    }
    if (top < to) range.end++;
    else range.below += height;
    top += height;
  }
  return range;
}
