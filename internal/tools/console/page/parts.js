// What the views are made of. All text reaches the page through fill, as text nodes.
import {caller, query} from "./api.js";

// Characters that hide or reorder text could make one name look like another.
const unseen = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;
const escaped = (c) => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0");
const visible = (text) => String(text).replace(unseen, escaped);

// exact prepares an entity's name. It escapes all white space, except a single space between two words of the id.
export const exact = (name) => name.replace(/[^\S ]|(?<=[\s/]) | (?=\s|$)/g, escaped);

export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((c) => c || c === 0).map((c) => c instanceof Node ? c : visible(c)));
  return element;
}

// h makes an element: h("a.button", {href}, "text"). The properties may be left out.
export function h(name, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  if (children[0]?.constructor === Object) Object.assign(element, children.shift());
  return fill(element, children);
}

export const href = (view, params = {}) => "#/" + view + query(params);
export const link = (view, params, ...text) => h("a", {href: href(view, params)}, text);
export const nameOf = (ref) => ref.kind + "/" + ref.id;
export const count = (n, noun) => `${number(n)} ${noun}${Number(n) === 1 ? "" : "s"}`;
export const number = (n = 0) => Number(n).toLocaleString("en");
export const capital = (text) => text[0].toUpperCase() + text.slice(1);
export const refresh = () => dispatchEvent(new Event("refresh"));
export const notify = (text) => fill(document.getElementById("notice"), text);

export function go(view, params) {
  if (location.hash === href(view, params)) refresh();
  else location.hash = href(view, params);
}

// A sink's entities have no state of their own to show, but a ledger to explain.
const entityView = (entity) => Object.hasOwn(caller.kinds, entity.split("/")[0]) ? "entity" : "explain";
export const entityLink = (tenant, entity) => link(entityView(entity), {tenant, entity}, exact(entity));

const tones = {
  good: /^(healthy|active|ready|confirmed|executed|taken|OK)$/,
  bad: /down|parked|unknown|refuse|not ready|missing/,
  warn: /degraded|draining|paused|delayed|rejected|open/,
};
export const tone = (state = "") => Object.keys(tones).find((name) => tones[name].test(state)) ?? "plain";
export const badge = (state, shade = tone(state)) => state && h("span.badge." + shade, state);

// when takes RFC 3339 or Unix nanoseconds. It shows UTC, as logs and the command line do.
export function when(at) {
  if (!at || at === "0") return "";
  const date = new Date(/^\d+$/.test(at) ? at / 1e6 : at);
  return h("time", {title: date.toString()}, date.toISOString().slice(0, 19).replace("T", " ") + " UTC");
}

export function size(bytes = 0) {
  const unit = Math.min(4, Math.max(0, Math.floor(Math.log2(bytes) / 10)));
  return unit ? `${(bytes / 1024 ** unit).toFixed(1)} ${" KMGT"[unit]}iB` : `${bytes} B`;
}

export function age(seconds) {
  const [length, unit] = [[86400, "day"], [3600, "hour"], [60, "minute"]].find(([length]) => seconds >= 2 * length) ?? [1, "second"];
  return count(Math.max(0, Math.floor(seconds / length)), unit);
}

export const shortType = (type) => h("span", {title: type}, type.split(".").at(-1));
export const figure = (name, value, more) => h("div.card", h("span.quiet", name), h("strong", value), more && h("small", more));
export const heading = (title, about) => h("div.heading", h("h1", title), about && h("p.quiet", about));
export const section = (title, ...content) => h("section", h("h2", title), content);
export const note = (...text) => h("p.note", text);
export const failure = (...text) => h("p.note.bad", {role: "alert"}, text);
export const empty = (text) => h("p.card.quiet", text);
export const facts = (pairs) => h("dl", Object.entries(pairs).map(([name, value]) => value ? [h("dt", name), h("dd", value)] : null));

// Each cell carries its column's name, which a small screen shows beside it.
export function table(columns, rows, none) {
  if (!rows?.length) return none && empty(none);
  const cell = (content, i) => {
    const td = h("td", h("div", content));
    td.dataset.column = columns[i];
    return td;
  };
  return h("table", h("thead", h("tr", columns.map((name) => h("th", name)))), h("tbody", rows.map((row) => h("tr", row.map(cell)))));
}

export const field = (label, name, params, more = {}) =>
  h("label", label, h("input", {name, defaultValue: params[name] ?? "", autocapitalize: "off", spellcheck: false, ...more}));

export const choose = (label, name, params, none, values, more = {}) =>
  h("label", label, h("select", {name, ...more}, ["", ...values].map((value) => h("option", {value, defaultSelected: value === params[name]}, value || none))));

export const check = (label, name, params) => h("label.check", h("input", {type: "checkbox", name, checked: !!params[name]}), label);
export const hidden = (params) => Object.entries(params).map(([name, value]) => h("input", {type: "hidden", name, value}));

// These fields take ids and keys, which can begin or end with a space.
const untrimmed = ["text", "prefix", "entity", "from", "to", "key", "value"];

export function form(name, submit, ...content) {
  const onsubmit = (event) => {
    event.preventDefault();
    submit(Object.fromEntries([...new FormData(event.target)].map(([key, value]) => [key, untrimmed.includes(key) ? value : value.trim()])));
  };
  return h("form." + name, {onsubmit}, content);
}

// filters puts its fields into the address, so that the result can be shared.
export const filters = (view, action, ...fields) => form("filters", (params) => go(view, params), fields, h("button", action));
