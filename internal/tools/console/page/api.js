// Requests to the node. The token is kept for this tab alone, and is never part of a link.

export const token = {
  get: () => sessionStorage.getItem("token"),
  set: (text) => sessionStorage.setItem("token", text),
  forget: () => sessionStorage.removeItem("token"),
};

// caller is who is signed in, and what this node has: the answer of api/caller.
export const caller = {};

// may only chooses what to offer. The node decides.
export const may = (permission) => caller.who.may.includes(permission);
export const mayRepair = (permission) => !caller.who.open && may(permission);

export function query(params) {
  const text = new URLSearchParams(Object.entries(params).filter(([, value]) => value)).toString();
  return text && "?" + text.replaceAll("%2F", "/");
}

// Keeps the digits of long numbers for JSON.stringify. A saga's timeline needs that for the JSON fields of its messages.
function parseExactly(text) {
  const isRounded = (value, source) => typeof value === "number" && source && (source.length > 15 || !isFinite(value)) && String(value) !== source;
  return JSON.parse(text, (_, value, context) => isRounded(value, context?.source) ? JSON.rawJSON(context.source) : value);
}

// answeredAt is when the node last sent something that a view shows.
export let answeredAt;

async function request(path, options) {
  const headers = {"Writ-Console": "1"};
  if (token.get()) headers.Authorization = "Bearer " + token.get();
  const response = await fetch("api/" + path, {...options, headers, signal: AbortSignal.timeout(40_000)}).catch(() => null);
  if (!response) throw new Error("This node does not respond. Try the console on another node.");
  const body = await response.text().then(path.startsWith("saga?") ? parseExactly : JSON.parse).catch(() => null);
  if (response.ok && body && path !== "caller") answeredAt = new Date().toISOString();
  if (response.ok && body) return body;
  throw Object.assign(new Error(body?.detail ?? `The response cannot be read (status ${response.status}).`), {status: response.status});
}

export const get = (name, params = {}) => request(name + query(params));
export const post = (name, params, revisions = []) =>
  request(name, {method: "POST", body: new URLSearchParams(query(params) + revisions.map((text) => "&revision=" + encodeURIComponent(text)).join(""))});
