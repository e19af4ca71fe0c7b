// Elements, formats and requests. All text enters the page as text nodes.

/**
 * Returns an element of the page.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/**
 * Returns a new element.
 * @param {string} tag
 * @param {string} classes
 * @param {...(Node | string)} children
 * @returns {HTMLElement}
 */
export function element(tag, classes, ...children) {
  const made = document.createElement(tag);
  made.className = classes;
  made.append(...children);
  return made;
}

/**
 * Returns a user's text on one line. It cannot change the direction of its neighbours.
 * @param {string} text
 * @param {string} [classes]
 * @returns {HTMLElement}
 */
export function clipped(text, classes = "") {
  return Object.assign(element("bdi", `cut ${classes}`, text), { title: text });
}

/**
 * Returns the text of a step without long directories, which would hide the name of its file.
 * @param {string} text
 * @param {string} classes
 * @returns {HTMLElement}
 */
export function stepName(text, classes) {
  return Object.assign(clipped(text.replace(/ [^\s-]\S{12,}\/(?=\S)/g, " …/"), classes), { title: text });
}

/** @type {WeakMap<Element, string>} */
const shown = new WeakMap();

/**
 * Shows one child for each item, and replaces only those whose item has changed.
 * @template T
 * @param {string} id
 * @param {T[]} items
 * @param {(item: T) => HTMLElement} make
 * @param {string} [ifEmpty]
 * @returns {void} The focus stays on the button with the same `value`.
 */
export function showAll(id, items, make, ifEmpty) {
  if (items.length === 0 && ifEmpty) {
    showPlaceholder(id, ifEmpty);
    return;
  }
  const parent = byId(id);
  const children = [...parent.children];
  const focused = parent.querySelector("button:focus")?.getAttribute("value");
  items.forEach((item, at) => {
    const [key, old] = [JSON.stringify(item), children[at]];
    if (old && shown.get(old) === key) return;
    const child = make(item);
    shown.set(child, key);
    if (old) old.replaceWith(child);
    else parent.append(child);
  });
  for (const rest of children.slice(items.length)) rest.remove();
  [...parent.querySelectorAll("button")].find((it) => it.value === focused)?.focus({ preventScroll: true });
}

/**
 * Shows a text in place of the items of a list.
 * @param {string} id
 * @param {string} text
 * @returns {void}
 */
export function showPlaceholder(id, text) {
  showAll(id, [text], () => element("li", "empty faint", text));
}

/**
 * Shows a text, unless it is there already.
 * @param {string} id
 * @param {string} text
 * @returns {void}
 */
export function showText(id, text) {
  if (byId(id).textContent !== text) byId(id).textContent = text;
}

/**
 * Shows figures with their labels.
 * @param {string} id
 * @param {string[][]} figures
 * @returns {void}
 */
export function showFigures(id, figures) {
  showAll(id, figures, ([label, value]) => element("div", "", element("dt", "", label), element("dd", "", value)));
}

const NUMBERS = new Intl.NumberFormat("en");

/**
 * Formats a count, with its noun if there is one.
 * @param {number} number
 * @param {string} [noun]
 * @returns {string}
 */
export function count(number, noun) {
  return NUMBERS.format(number) + (noun ? ` ${noun}${number === 1 ? "" : "s"}` : "");
}

/**
 * Formats a time in its largest unit.
 * @param {number} ms
 * @returns {string}
 */
export function duration(ms) {
  if (ms === 0) return "0 s";
  if (ms < 0) return `−${duration(-ms)}`;
  if (ms < 1000) return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
  if (ms < 120_000) return `${(ms / 1000).toFixed(1)} s`;
  return ms < 7_200_000 ? `${(ms / 60_000).toFixed(1)} min` : `${(ms / 3_600_000).toFixed(1)} h`;
}

/**
 * Formats a rate in bytes per second.
 * @param {number} bytes
 * @returns {string}
 */
export function rate(bytes) {
  const unit = Math.min(3, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  const amount = bytes / 1024 ** unit;
  return `${amount.toFixed(unit > 0 && amount < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB"][unit]}/s`;
}

/**
 * Returns the sum of a number of each item.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} of
 * @returns {number}
 */
export function sum(items, of) {
  return items.reduce((total, item) => total + of(item), 0);
}

/**
 * Returns an answer of the dashboard.
 * @template T
 * @param {string} path
 * @returns {Promise<T>}
 */
export async function request(path) {
  const response = await fetch(path);
  if (!response.ok) throw new Error(`${path}: ${response.status}`);
  return response.json();
}
