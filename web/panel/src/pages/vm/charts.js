// The charts of a VM's last hour. Pointing at one shows the values of that moment in all four.
import Alpine from "@alpinejs/csp";
import { paths, scaleTop, WIDTH } from "../../logic/chart.js";
import { clock, count, percent, size, UNKNOWN } from "../../logic/format.js";
import { memo } from "../../logic/memo.js";
import { resource } from "../../store/resource.js";
import { store } from "../../store/store.js";
import { view } from "../../ui/view.js";
import html from "./charts.html";

const HOUR = 3_600_000;

/** @typedef {Exclude<keyof Api.UsageSample, "at">} Series */
/** @typedef {{title: string, series: Series[], names?: string[], format(value?: number): string, top?: number, scale?: string}} Chart */

/** @param {number} [bytes] */
const rate = (bytes) => (bytes == null ? UNKNOWN : `${size(bytes)}/s`);

/** @param {number} [cpus] @param {number} [memory] @returns {Chart[]} */
const chartsOf = (cpus = 1, memory = undefined) => [
  { title: "CPU", series: ["cpu"], format: percent, top: 100, scale: `of ${count(cpus, "CPU")}` },
  { title: "Memory", series: ["memory"], format: size, top: memory, scale: `of ${size(memory)}` },
  { title: "Disk", series: ["disk_write", "disk_read"], names: ["write", "read"], format: rate },
  { title: "Network", series: ["net_out", "net_in"], names: ["out", "in"], format: rate },
];

/** @param {Chart} chart @param {readonly Api.UsageSample[]} samples @param {{from: number, to: number, gap: number}} span */
function draw(chart, samples, span) {
  const points = chart.series.map((series) =>
    samples.flatMap((sample) => (sample[series] == null ? [] : [{ at: Date.parse(sample.at), value: sample[series] }])),
  );
  const values = points.flat().map(({ value }) => value);
  const top = chart.top ?? scaleTop(values);
  const [first, second] = points.map((series) => paths(series, { ...span, top }));
  const label = `${chart.title} in the last hour: ${values.length ? `at most ${chart.format(Math.max(...values))}` : "not measured"}`;
  return Object.freeze({
    ...chart,
    ...first,
    second: second?.line ?? "",
    label,
    scale: chart.scale ?? `up to ${chart.format(top)}`,
  });
}

/** @param {() => Vm} vm */
export function charts(vm) {
  return view(html, (life) => {
    /** @type {import("../../store/resource.js").Resource<{interval_seconds: number, samples: Api.UsageSample[]}>} */
    const usage = resource(life, () => `/vms/${vm().id}/usage`, { seconds: 15, followsChanges: false });
    const pointer = Alpine.reactive({ x: /** @type {number | undefined} */ (undefined) });
    const span = memo(
      () => [usage.value],
      (value) => ({ from: store.now - HOUR, to: store.now, gap: (value?.interval_seconds ?? 30) * 2500 }),
    );
    const timeAt = () => span().from + ((pointer.x ?? WIDTH) / WIDTH) * HOUR;

    /** The sample under the pointer or the newest one, unless it is too far away to stand for that moment. */
    function sample() {
      const distance = (/** @type {Api.UsageSample} */ { at }) => Math.abs(Date.parse(at) - timeAt());
      return (usage.value?.samples ?? [])
        .filter((near) => distance(near) < span().gap)
        .sort((a, b) => distance(a) - distance(b))[0];
    }

    return {
      usage,
      pointer,
      drawn: memo(
        () => [usage.value, vm().cpus, vm().memory],
        (value, cpus, memory) => chartsOf(cpus, memory).map((chart) => draw(chart, value?.samples ?? [], span())),
      ),
      heading: () => (pointer.x === undefined ? "Last hour" : `Last hour, at ${clock(timeAt())}`),
      from: () => clock(span().from),
      to: () => clock(span().to),
      value: (/** @type {Chart} */ chart, /** @type {number} */ index) => chart.format(sample()?.[chart.series[index]]),
      /** @param {PointerEvent} event */
      point(event) {
        const { left, width } = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
        pointer.x = ((event.clientX - left) / width) * WIDTH;
      },
      leave: () => Object.assign(pointer, { x: undefined }),
    };
  });
}
