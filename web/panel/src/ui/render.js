// Builds the DOM of the smallest components: icons, cells, texts to copy, problems. Texts only become text nodes.
import { isCommand, sentence, UNKNOWN } from "../logic/format.js";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {string} className @param {(Node | string)[]} children
 */
export function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children);
  return created;
}

/** @param {string} tag @param {Record<string, string | number>} attributes @param {Node[]} children */
export function svg(tag, attributes, ...children) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, String(value));
  created.append(...children);
  return created;
}

/** @param {string} name */
export const iconShape = (name) => svg("use", { href: `#icon-${name}` });

/** @param {NonNullable<Piece["bar"]>} shares */
function bar({ used, allocated }) {
  const kind = used === undefined && allocated === undefined ? "none" : (used ?? 0) >= 0.95 ? "full" : "";
  return svg(
    "svg",
    { class: `share ${kind}`, viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" },
    svg("rect", { class: "allocated", width: allocated ?? 0, height: 1 }),
    svg("rect", { width: used ?? 0, height: 1 }),
  );
}

/** @param {Cell} cell @returns {(Node | string)[]} */
export function renderCell(cell) {
  if (Array.isArray(cell)) return cell.flatMap(renderCell);
  if (cell == null || typeof cell !== "object") return cell === "" ? [] : [String(cell ?? UNKNOWN)];
  /** @type {HTMLElement} */
  let node = element("span", "", cell.text ?? UNKNOWN);
  if (cell.shape) {
    const icon = svg("svg", { class: "i", "aria-hidden": "true" }, iconShape(cell.shape));
    node = element("span", `state ${cell.shape}`, icon, node);
  }
  if (cell.href) node = Object.assign(element("a", "", node), { href: cell.href });
  if (cell.isExternal) Object.assign(node, { target: "_blank", rel: "noreferrer" });
  if (cell.class) node.className += ` ${cell.class}`;
  return cell.bar ? [node, bar(cell.bar)] : [node];
}

/** @param {{what: string, text: string}} copy */
export function renderCopy({ what, text }) {
  const code = element("code", "", text);
  const isLong = text.includes("\n") || text.length > 200;
  // A long text scrolls, which must be possible by keyboard.
  if (isLong) code.tabIndex = 0;
  const label = element("span", "", "Copy");
  label.setAttribute("aria-live", "polite");
  const button = element("button", "btn bare", label, element("span", "unseen", ` the ${what}`));
  button.type = "button";
  button.onclick = async () => {
    try {
      await navigator.clipboard.writeText(text);
      label.textContent = "Copied";
    } catch {
      getSelection()?.selectAllChildren(code);
      label.textContent = "Press Ctrl+C";
    }
    setTimeout(() => label.replaceChildren("Copy"), 2000);
  };
  return element("div", isLong ? "copy long" : "copy", code, button);
}

/** @param {string} remedy */
export function renderRemedy(remedy) {
  return isCommand(remedy) ? renderCopy({ what: "command", text: remedy }) : element("p", "", sentence(remedy));
}

/** What happened, the evidence, and what to do. @param {Problem} problem */
export function renderProblem({ detail, nodes = [], remedy, code, request_id }) {
  const parts = [
    element("p", "", sentence(detail)),
    ...nodes.map(({ node, reason }) => element("p", "", element("b", "", node), `: ${reason}`)),
  ];
  const reference = code && request_id ? [element("p", "reference small soft", `${code}, request ${request_id}`)] : [];
  return [...parts, ...(remedy ? [renderRemedy(remedy)] : []), ...reference];
}
