// Builds elements. Strings enter a page only here, and only as text.

/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => unknown)>} Attributes */

/**
 * An HTML element. A function among the attributes listens for the event of that name.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Attributes} attributes @param {Content[]} content
 */
export function h(tag, attributes = {}, ...content) {
  return complete(document.createElement(tag), attributes, content);
}

/** @param {string} tag @param {Attributes} attributes @param {Content[]} content */
export function svg(tag, attributes = {}, ...content) {
  return complete(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, content);
}

/**
 * Replaces the content of an element. The focus, open details and scroll positions stay with their successors.
 * @param {Element} element @param {Content[]} content
 */
export function fill(element, ...content) {
  const name = (/** @type {Element} */ one) =>
    one.tagName + (one.getAttribute("name") ?? one.getAttribute("aria-label") ?? one.textContent);
  const focused = element.contains(document.activeElement) ? document.activeElement : null;
  const alike = () =>
    focused ? [...element.querySelectorAll(focused.tagName)].filter((one) => name(one) === name(focused)) : [];
  const place = focused ? alike().indexOf(focused) : -1;
  const open = [...element.querySelectorAll("details")].map((one) => one.open);
  const scrolled = [...element.querySelectorAll(".scroll")].map((one) => one.scrollTop);
  element.replaceChildren(...nodes(content));
  element.querySelectorAll("details").forEach((one, at) => (one.open = open[at] ?? one.open));
  element.querySelectorAll(".scroll").forEach((one, at) => scrolled[at] && (one.scrollTop = scrolled[at]));
  const successor = alike()[place] ?? (focused && element);
  if (successor instanceof HTMLElement) successor.focus({ preventScroll: true });
}

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {Content[]} content */
function complete(element, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name, value);
    else if (value != null && value !== false) element.setAttribute(name, String(value));
  }
  element.append(...nodes(content));
  return element;
}

/** @param {Content} content @returns {(Node | string)[]} */
function nodes(content) {
  return Array.isArray(content) ? content.flatMap(nodes) : content ? [content] : [];
}
