// The handlers of a generated app. The test appends its messages and kinds.
import * as writ from "./writ/index.js";

const app = new writ.App("app");
const Look = app.message("Look", {}), Seen = app.message("Seen", { json: writ.str(1) });

function leaves(value) {
  if (value === undefined) return [];
  if (value instanceof Date) return [{ type: "time", text: value.toISOString().replace(".000", "") }];
  if (value instanceof Uint8Array) return [{ type: "bytes", text: btoa(String.fromCharCode(...value)) }];
  if (typeof value !== "object") return [{ type: (typeof value).replace("bigint", "number"), text: String(value) }];
  return (value instanceof Map ? [...value.values()] : value.case ? [value.value] : Object.values(value)).flatMap(leaves);
}

function define(name, State, Put, indexes) {
  const kind = app.kind(name, State), table = kind.table("copies", State);
  for (const [index, path] of Object.entries(indexes)) kind.index(index, path);
  kind.command(Put, Look, (c, state, command) => {
    table.put(c, "copy", Object.assign(state, writ.unmarshal(State, writ.marshal(Put, command))));
    return {};
  });
  kind.query(Look, Seen, (c, state) => ({ json: JSON.stringify([state, table.get(c, "copy") ?? state].map((m) => leaves(m[c.id.split("-")[0]]))) }));
}
