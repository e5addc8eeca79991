// The frame: signing in, and showing the view that the address names.
//
// A view has a title, top(params) for what needs no answer of the node, and body(params).
// The body of a live view is asked for again while the tab is in sight.
import {activity, network} from "./activity.js";
import {answeredAt, caller, get, may, mayRepair, token} from "./api.js";
import {apps} from "./apps.js";
import {orders, overview, shards} from "./cluster.js";
import {commands} from "./commands.js";
import {effects, lane} from "./effects.js";
import {entities, entity} from "./entities.js";
import {explain} from "./explain.js";
import {failures} from "./failures.js";
import {job, jobs} from "./jobs.js";
import {journal} from "./journals.js";
import {kind, kinds} from "./kinds.js";
import {badge, failure, field, fill, form, go, h, heading, href, notify, when} from "./parts.js";
import {replace} from "./place.js";
import {projections} from "./projections.js";
import {runbook} from "./runbook.js";
import {saga, sagas} from "./sagas.js";
import {source, sources} from "./sources.js";
import {storage, tenants} from "./storage.js";
import {timers} from "./timers.js";

const groups = {
  "": {overview, runbook},
  "Application": {kinds, kind, failures, entities, entity, commands, journal, projections, tenants, apps},
  "Work": {effects, lane, explain, sagas, saga, timers, sources, source, jobs, job},
  "Cluster": {activity, shards, network, storage, orders},
};
const views = new Map(Object.values(groups).flatMap(Object.entries));
const [header, menu, main, footer, dialog] = ["header", "#menu", "main", "footer", "dialog"].map((name) => document.querySelector(name));
const pause = 5000;

let turn = 0; // an answer to an earlier question must not replace a later one
let searches = 0;
let timer, shown;
let signingIn = false; // the address may be left over from another token
let proxied = false; // a proxy adds the token to each request

const brand = () => h("a.brand", {href: "#/"}, h("img", {src: "icon.svg", alt: ""}), "Writ");

function signIn(error) {
  const refused = token.get() && error;
  token.forget();
  turn++;
  caller.who = shown = null;
  signingIn = true;
  fill(dialog).close();
  notify("");
  fill(header, h("div.bar", brand()));
  fill(menu);
  fill(footer);
  fill(main, proxied ? sessionEnded() : tokenForm(refused));
  main.ariaBusy = false;
  main.querySelector("input, button").focus();
}

const tokenForm = (refusal) => form("card.sign-in", (given) => { token.set(given.token); show(); },
  heading("Sign in", "This cluster requires a token. It is kept until you close this tab."),
  refusal && failure(refusal.message),
  field("Token", "token", {}, {type: "password", required: true, pattern: "[ -~]+", title: "Printable ASCII characters only"}),
  h("button.primary", "Sign in"));

// sessionEnded is for a person whose token came from a proxy, which leads to its login when the page is loaded again.
const sessionEnded = () => form("card.sign-in", () => location.reload(), heading("Your session has ended"), h("button.primary", "Sign in again"));

// find opens what a text names. An id can contain "/" and "#" too, so only the stored entities tell what is meant.
async function find(text, tenant) {
  const mine = ++searches, ask = (view, params) => get(view, {tenant, ...params}).catch(() => null);
  const [, kind] = text.match(/^([^/]+)\/./s) ?? [], [, source, event] = text.match(/^(.+\/.+)#([\d.]+)$/s) ?? [];
  const known = kind && Object.hasOwn(caller.kinds, kind);
  let target = ["entities", {tenant, prefix: text}];
  if (kind && !(await ask("entities", {prefix: text}))?.some((page) => page.entities.length)) {
    const isEvent = event && may("view") && !(known && (await ask("entity", {entity: text}))?.version);
    const traced = isEvent ? {entity: source, event} : {entity: text};
    if (known && !isEvent) target = ["entity", {tenant, entity: text}];
    else if (may("view") && await ask("explain", traced)) target = ["explain", {tenant, ...traced}]; // an event, or a sink's entity
  }
  if (mine === searches) go(...target);
}

// switcher opens the current list for another tenant. It suggests the tenants that are known without reading a shard.
function switcher(current, tenant) {
  const {who} = caller, known = h("datalist", {id: "tenants"});
  const suggest = (names) => fill(known, [...new Set([who.tenant, ...who.tenants, ...names])].filter((name) => name !== "*").map((value) => h("option", {value})));
  const ask = () => may("view") && get("tenants", {load_only: 1}).then(({tenants}) => suggest(tenants.map((t) => t.tenant)), () => {}); // any name can still be typed
  suggest([]);
  const input = h("input", {name: "tenant", placeholder: tenant, autocapitalize: "off", autocomplete: "off", spellcheck: false, required: true, onfocus: ask});
  input.setAttribute("list", known.id);
  return form("switcher", (chosen) => go(current, chosen), h("label.check", "Tenant", input), known);
}

function frame(current, view, params) {
  const {who} = caller;
  const offered = ([, view]) => !view.under && (may("view") || view.forClients && may("read") || view.forOperate && may("operate"));
  const tenant = params.tenant !== who.tenant && params.tenant; // the choice stays while you move between views
  fill(menu, Object.entries(groups).map(([title, group]) => {
    const links = Object.entries(group).filter(offered).map(([name, view]) => h("a", {href: href(name, {tenant}), ariaCurrent: name === current ? "page" : null}, view.title));
    return links.length > 0 && h("nav", {ariaLabel: title || "Start"}, title && h("small", title), links);
  }));
  menu.querySelector("[aria-current]")?.scrollIntoView({block: "nearest", inline: "center"}); // on a phone, the menu is one line
  fill(header, h("div.bar", brand(),
    view.ofTenant && (may("view") || who.tenants.length > 0) && switcher(current, params.tenant),
    form("find", ({text}) => find(text, params.tenant ?? who.tenant),
      h("input", {name: "text", type: "search", placeholder: "Find an id or kind/id", ariaLabel: "Find", ariaKeyShortcuts: "/", autocapitalize: "off"})),
    h("div.who", !who.open && h("span", who.name), !["lanes", "definitions", "pause"].some(mayRepair) && badge("read-only"),
      !who.open && !proxied && h("button", {onclick: () => signIn()}, "Sign out"))));
}

async function show() {
  const mine = ++turn;
  clearTimeout(timer);
  dialog.close();
  notify("");
  try {
    if (!caller.who) Object.assign(caller, await get("caller"));
    else get("caller").then(({who, ...rest}) => who.name === caller.who?.name && Object.assign(caller, rest), () => {}); // a deploy changes the kinds
  } catch (error) {
    if (mine !== turn) return;
    const denied = error.status === 403; // a provider's token that matches no rule
    if (error.status === 401 || denied && token.get()) return signIn(error);
    fill(main, failure(error.message));
    main.ariaBusy = false;
    if (!denied) timer = setTimeout(show, pause);
    return;
  }
  if (mine !== turn) return;
  proxied = !caller.who.open && !token.get();
  const [, path, search] = location.hash.match(/^#?\/?([^?]*)(.*)/);
  const name = path || (may("view") ? "overview" : may("operate") ? "shards" : "entities");
  const view = views.get(name) ?? {title: "Not found", top: () => heading("There is no such page"), body: () => null};
  const params = Object.fromEntries(new URLSearchParams(search));
  const foreign = signingIn && params.tenant && !may("view") && ![caller.who.tenant, ...caller.who.tenants].some((own) => own === "*" || own === params.tenant);
  signingIn = false;
  if (foreign) return location.replace("#/");
  if (view.ofTenant) params.tenant ||= caller.who.tenant;
  shown = {view, params, body: h("div", h("p.quiet", "Loading…"))};
  document.title = `${view.title} · Writ`;
  frame(view.under ?? name, view, params);
  fill(main, view.top(params), shown.body).focus({preventScroll: true});
  scrollTo(0, 0);
  await load();
}

async function load(soon) {
  if (!shown) return;
  const mine = ++turn, began = performance.now(), {view, params, body} = shown;
  clearTimeout(timer);
  main.ariaBusy = true;
  let content;
  try {
    content = h("div", await view.body(params));
  } catch (error) {
    if (mine === turn && error.status === 401) return signIn(error);
    content = h("div", failure(error.message));
  }
  if (mine !== turn) return;
  replace(body, content);
  main.ariaBusy = false;
  fill(footer, `Cluster ${caller.cluster}`, answeredAt && [`, as node ${caller.node} saw it at `, when(answeredAt)], ` · Writ ${caller.version}`);
  // A cluster that answers slowly is asked less often.
  if (view.live) timer = setTimeout(tick, soon ?? pause + 5 * (performance.now() - began));
}

function tick() {
  if (document.hidden || dialog.open || String(getSelection())) timer = setTimeout(tick, 1000);
  else load();
}

// checkToken takes the data off the screen once the token has ended, also while no view asks for more.
async function checkToken() {
  const {who} = caller;
  if (!who || who.open || document.hidden) return;
  await get("caller").catch((error) => caller.who?.name === who.name && (error.status === 401 || error.status === 403 && token.get()) && signIn(error));
}

setInterval(checkToken, pause);
document.addEventListener("visibilitychange", checkToken);
addEventListener("hashchange", show);
addEventListener("refresh", () => load(500)); // what was fixed moves on at once
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input, select") || dialog.open) return;
  event.preventDefault();
  header.querySelector(".find input")?.focus();
});
show();
