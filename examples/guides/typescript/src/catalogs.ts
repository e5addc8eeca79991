/** Catalogs, which have any number of pages rendered, a few at a time. */
import { app } from "./store.js";
import { type Context, type Infer, int, str } from "./writ/index.js";

const Catalog = app.message("Catalog", { pages: int(1), sent: int(2), answered: int(3), declined: int(4) });
const Publish = app.message("Publish", { pages: int(1) });
const Render = app.message("Render", { catalog: str(1), page: int(2) });
const Rendered = app.message("Rendered", {});

export const catalogs = app.kind("catalog", Catalog);
export const renderer = catalogs.sink("renderer", Render, Rendered, { http: { key_window: "24h", declined: [422] } });

// [START window]
const WINDOW = 20;

function refill(c: Context, s: Infer<typeof Catalog>): void {
  while (s.sent < Math.min(s.pages, s.answered + WINDOW)) {
    s.sent++;
    renderer.emit(c, `${c.id}/${s.sent}`, { catalog: c.id, page: s.sent }, { newChain: true });
  }
}

export const publish = catalogs.command(Publish, Catalog, (c, s, cmd) => {
  s.pages = cmd.pages;
  refill(c, s);
  return s;
});

renderer.onAnswer((c, s, answer) => {
  s.answered++;
  if (answer.declined !== undefined) s.declined++;
  refill(c, s);
});
// [END window]
