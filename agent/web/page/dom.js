// Builds elements. Every string becomes a text node or an attribute value, and never markup.

const svgNamespace = "http://www.w3.org/2000/svg";

export const byId = (id) => document.getElementById(id);

// plain escapes characters that are invisible or change the direction of text, as the commands do.
export const plain = (text) =>
  String(text).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (c) => `\\u{${c.codePointAt(0).toString(16)}}`);

// toNodes flattens children, and skips the results of false conditions.
const toNodes = (children) => children.flat(Infinity)
  .filter((child) => child !== null && child !== undefined && child !== false && child !== "")
  .map((child) => (child instanceof Node ? child : document.createTextNode(plain(child))));

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name, value);
    else if (value !== undefined) element.setAttribute(name, plain(value));
  }
  element.append(...toNodes(children));
  return element;
}

// html("p", {class: "soft"}, "text", child) builds an element. An attribute whose value is a
// function is an event listener.
export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
export const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS(svgNamespace, tag), attributes, children);

// show sets the children of parent. It keeps those that are unchanged, so that a refresh does not
// disturb the selection, the keyboard focus or a screen reader.
export function show(parent, ...children) {
  const nodes = toNodes(children);
  nodes.forEach((node, i) => {
    const old = parent.childNodes[i];
    if (!old) parent.append(node);
    else if (!old.isEqualNode(node)) old.replaceWith(node);
  });
  while (parent.childNodes.length > nodes.length) parent.lastChild.remove();
}
