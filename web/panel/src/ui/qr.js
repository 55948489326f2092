// Draws a QR code. It is black on white in both themes, because some scanners cannot read inverted codes.
import { encode } from "uqr";
import { svg } from "./render.js";

/** @param {string} text */
export function renderQr(text) {
  const { data, size } = encode(text, { border: 4 });
  const squares = data.flatMap((row, y) => row.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : "")));
  return svg(
    "svg",
    { class: size > 60 ? "qr dense" : "qr", viewBox: `0 0 ${size} ${size}`, role: "img", "aria-label": "QR code" },
    svg("path", { d: squares.join(""), "shape-rendering": "crispEdges" }),
  );
}
