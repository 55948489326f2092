// The geometry of the usage charts.

export const WIDTH = 240;
export const HEIGHT = 56;

/** The top of a scale in bytes: the next power of two, at least 1 KiB. @param {number[]} values */
export const scaleTop = (values) => 2 ** Math.ceil(Math.log2(Math.max(1024, ...values)));

/**
 * SVG paths of a series. A pause longer than `gap` between two points interrupts the line.
 * @param {{at: number, value: number}[]} points @param {{from: number, to: number, top: number, gap: number}} scale
 */
export function paths(points, { from, to, top, gap }) {
  /** @type {string[][][]} */
  const runs = [];
  let previous = Number.NEGATIVE_INFINITY;
  for (const { at, value } of points.filter((point) => point.at >= from)) {
    if (at - previous > gap) runs.push([]);
    previous = at;
    const x = Math.min(1, (at - from) / (to - from)) * WIDTH;
    const y = (1 - Math.min(1, value / top)) * HEIGHT;
    runs[runs.length - 1].push([x.toFixed(1), y.toFixed(1)]);
  }
  // "h0" with round caps makes a single point visible.
  const strokes = runs.map((run) => `M${run.map((point) => point.join(" ")).join("L")}h0`);
  const areas = runs.map((run, index) => `${strokes[index]}V${HEIGHT}H${run[0][0]}Z`);
  return { line: strokes.join(""), area: areas.join("") };
}
