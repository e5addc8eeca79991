// Replaces a view's content, and keeps the reader's place: what is unfolded, the focus, and the scroll position.

const rows = "tbody tr, li";
const tracked = `${rows}, details, a, button, summary, [tabindex]`;

// A row is known by its first cell and its first link, because rows come and go above it.
const rowKey = (row) => [row.cells?.[0].textContent, row.querySelector("a")?.href ?? row.querySelector("strong")?.textContent].join();
const ownKey = (e) => e.matches(rows) ? rowKey(e) : e.matches("a, button") ? e.href || e.value || e.textContent : "";

// places maps a key to each element that can hold the reader's place. Elements with equal keys are numbered.
function places(root) {
  const keys = new Map(), repeats = new Map();
  for (const e of root.querySelectorAll(tracked)) {
    const key = [keys.get(e.parentElement.closest(rows)), e.tagName, ownKey(e)].join("\n");
    repeats.set(key, (repeats.get(key) ?? 0) + 1);
    keys.set(e, `${key}\n${repeats.get(key)}`);
  }
  return new Map([...keys].map(([e, key]) => [key, e]));
}

export function replace(body, content) {
  const after = places(content);
  const pairs = [...places(body)].filter(([key]) => after.has(key)).map(([key, old]) => ({old, next: after.get(key)}));
  for (const {old, next} of pairs) if (old.matches("details")) next.open = old.open;
  if (body.isEqualNode(content)) return;

  const top = (e) => e.getBoundingClientRect().top;
  const anchor = scrollY > 0 && pairs.find(({old}) => old.matches(rows) && top(old) >= 0 && top(old) < innerHeight);
  const anchorTop = anchor && top(anchor.old);
  const scrolled = pairs.filter(({old}) => old.scrollTop > 0).map(({old, next}) => [next, old.scrollTop]);
  const focused = body.contains(document.activeElement) && document.activeElement;
  body.replaceChildren(...content.childNodes);

  for (const [e, scrollTop] of scrolled) e.scrollTop = scrollTop;
  if (anchor) scrollBy(0, top(anchor.next) - anchorTop);
  if (focused) (pairs.find(({old}) => old === focused)?.next ?? sameTarget(body, focused) ?? body.closest("main")).focus({preventScroll: true});
}

// sameTarget finds a link or a button that does the same as one whose row has changed.
function sameTarget(body, old) {
  const target = old.href || old.value;
  return target ? [...body.querySelectorAll("a, button")].find((e) => (e.href || e.value) === target) : undefined;
}
