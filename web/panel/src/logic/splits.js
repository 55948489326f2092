// Fields of several inputs: sizes with their unit, lists, times, and a value for each network card.

/** @param {readonly string[]} values @param {Record<string, string>} [labels] */
export const choices = (values, labels = {}) =>
  [...new Set(values)].map((value) => ({ value, label: labels[value] ?? value }));

/** A size such as `4G`. One that is typed with its own unit keeps it. @param {string} usual the unit @returns {Split} */
export const sizeIn = (usual, per = "") => ({
  values(text) {
    const [, number = text, unit = text ? "B" : usual] = /^(.*?) ?([KMGT])(?:i?B)?$/.exec(text) ?? [];
    return [number, unit];
  },
  parts: ([, unit]) => [
    { label: "number" },
    {
      label: "unit",
      kind: "select",
      options: choices(["M", "G", "T", unit]).map(({ value }) => ({
        value,
        label: `${value}${value === "B" ? "" : "iB"}${per}`,
      })),
    },
  ],
  join: ([number, unit]) => (/\d$/.test(number) && unit !== "B" ? number + unit : number),
});

/** A size with a unit of its own keeps it. @param {string} text */
export const inGib = (text) => sizeIn("G").join([text.trim(), "G"]);

/** Some of `names` in an order, separated by commas. @param {readonly string[]} names @param {Record<string, string>} [labels] @returns {Split} */
export const listOf = (names, labels = {}) => ({
  values: (text) => text.split(",").filter(Boolean),
  parts(values) {
    const options = choices(["", ...names, ...values], { "": "None", ...labels });
    const hasRoom = values.at(-1) !== "" && values.length < options.length - 1;
    const length = Math.max(1, values.length + Number(hasRoom));
    return Array.from({ length }, (_, at) => ({ label: `number ${at + 1}`, kind: "select", options }));
  },
  join: (values) => [...new Set(values.filter(Boolean))].join(","),
});

/** Typed values, separated by commas, each in an input of its own. @param {string} placeholder @returns {Split} */
export const several = (placeholder) => ({
  ...listOf([]),
  parts: (values) =>
    Array.from({ length: values.length + Number(values.at(-1) !== "") }, (_, at) => ({
      label: `number ${at + 1}`,
      placeholder,
    })),
});

/** For each card, its untagged VLAN and the tagged ones: `20+30-39,none`. @param {readonly string[]} bridges @returns {Split} */
export const vlansOn = (bridges) => ({
  values: (text) =>
    bridges.flatMap((_, at) => {
      const [untagged, ...tagged] = (text.split(",")[at] ?? "").replace("none", "").split("+");
      return [untagged, tagged.join(", ")];
    }),
  parts: () =>
    bridges.flatMap((bridge) => [
      { label: `VLAN on ${bridge}`, kind: "number", isCaptioned: true },
      { label: `Tagged on ${bridge}`, placeholder: "30-39, 50", isCaptioned: true },
    ]),
  join(values) {
    const card = (/** @type {number} */ at) => [values[2 * at], ...values[2 * at + 1].split(/[\s,+]+/).filter(Boolean)];
    return values.some(Boolean) ? bridges.map((_, at) => card(at).join("+") || "none").join(",") : "";
  },
});

/** @param {readonly string[]} bridges @returns {Split} */
export const macsOn = (bridges) => ({
  values: (text) => bridges.map((_, at) => text.split(",")[at]?.replace("auto", "") ?? ""),
  parts: () =>
    bridges.map((bridge) => ({ label: `On ${bridge}`, placeholder: "Assigned by waifud", isCaptioned: true })),
  join: (values) => (values.some(Boolean) ? values.map((mac) => mac || "auto").join(",") : ""),
});

const DAYS = {
  "": "Any day",
  "mon-fri": "Monday to Friday",
  "sat,sun": "Saturday and Sunday",
  ...Object.fromEntries(
    "Monday Tuesday Wednesday Thursday Friday Saturday Sunday"
      .split(" ")
      .map((day) => [day.slice(0, 3).toLowerCase(), day]),
  ),
};

/** A time of day, perhaps with days: `mon-fri 22:30`. @type {Split} */
export const CLOCK_TIME = {
  values: (text) => [text.slice(-5), text.slice(0, -6)],
  parts: ([, days]) => [
    { label: "time", kind: "time" },
    { label: "days", kind: "select", options: choices([...Object.keys(DAYS), days], DAYS) },
  ],
  join: ([time, days]) => `${days} ${time}`.trim(),
};

/** @returns {Pick<Field, "options" | "placeholder">} */
export const zonePicker = () => ({
  options: choices(["UTC", ...Intl.supportedValuesOf("timeZone")]),
  placeholder: "UTC",
});
