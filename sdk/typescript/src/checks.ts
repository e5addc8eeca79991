/** The checks that a node applies to a handler's result. Workers and World apply them first, with a stack trace. */
import { checkCalendar } from "./cron.js";
import type { Definition } from "./kind.js";
import type { Address, Packed, Rejection, Result, Timer } from "./protocol.js";

/** The names of an app's messages, and of the kinds to which it may send events. */
export interface Declared { messages: ReadonlySet<string>; destinations: ReadonlySet<string> }

const DAY_MICROS = 86_400e6;
const encoder = new TextEncoder();
const byteLength = (text: string) => encoder.encode(text).length;

function refuse(problem: string): never {
  throw new RangeError(problem);
}

/** Throws for a result that every node refuses, whatever its limits are. */
export function checkResult(result: Result, role: string, kind: Definition, { messages, destinations }: Declared): void {
  const checkEvent = (to: Address, { type }: Packed) => {
    if (!messages.has(type) && !/^(google\.protobuf|writ\.sink\.v1)\./.test(type)) refuse(`the app does not declare ${type}: declare it with this app's message()`);
    const declared = kind.requests.has(`${to.kind} ${type}`) || destinations.has(to.kind) || destinations.has("*");
    if (!declared || to.kind.startsWith("writ.")) refuse(`"${to.kind}" is neither a kind of the app nor a sink for ${type}: add it to emitsTo`);
    if (!to.id) refuse(`${type} is sent to an empty id: reject the commands that would lead to this`);
  };
  if (result.ignore && (role === "command" || role === "query")) refuse("only the handler of an event can throw Ignore");
  for (const { reject } of [result, ...(result.completions ?? [])]) if (reject && role !== "query") checkRejection(reject);
  if (result.reply_later !== undefined && !(role === "command" && result.reply_later > 0 && result.reply_later <= DAY_MICROS)) {
    refuse("only a command can reply later, and its deadline must be within 24 hours");
  }
  for (const { to, message } of result.events ?? []) checkEvent(to, message);
  for (const { to, message } of result.undo ? [result.undo] : result.next?.requests ?? []) checkEvent(to, message);
  for (const { name, set } of result.timers ?? []) {
    if (!name || byteLength(name) > 200 || name.startsWith("writ.schedule/")) refuse("a timer's name has 1 to 200 bytes, and does not begin with writ.schedule/");
    if (set) checkTimer(set);
    if (set?.to && set.event) checkEvent(set.to, set.event);
    if (set?.command && !kind.handlers.has(`command ${set.command.type}`)) refuse(`the kind ${kind.name} has no handler for the timer's ${set.command.type}`);
  }
  for (const { table = "", value } of result.entries ?? []) {
    if (value && (kind.tables.get(table) ?? value.type) !== value.type) refuse(`the table ${table} holds a ${kind.tables.get(table)}, not a ${value.type}`);
  }
  for (const { journal, event } of result.journal ?? []) {
    const held = kind.journals.get(journal);
    if (!held || (event && event.type !== held)) refuse(`the kind ${kind.name} has no journal ${journal} with events of that type`);
  }
}

function checkRejection({ reason, details }: Rejection): void {
  if (!/^[A-Z0-9_]*$/.test(reason)) refuse('a reason has capital letters, digits and underscores: write new Reject("TOO_LOW", "Bid more")');
  if (Object.keys(details).length > 8) refuse("a rejection has at most 8 details");
  for (const name of Object.keys(details)) {
    if (!/^[a-z0-9_]{1,24}$/.test(name) || /^(outcome|version|accepted_at)$/.test(name)) {
      refuse(`a detail is named "${name}": use 1 to 24 lowercase letters, digits and underscores, and not outcome, version or accepted_at`);
    }
  }
}

function checkTimer({ every, cron, months, zone, anchor, catch_up }: Timer): void {
  if ([every, cron, months].filter(Boolean).length > 1 || (zone && !cron && !months)) refuse("set only one of everyMs, cron and months, and zone only with cron or months");
  if (every && every < 1000) refuse("everyMs must be at least 1");
  if (months && !(Number.isInteger(months) && months >= 1 && months <= 1200)) refuse(`months is ${months}: give a whole number from 1 to 1200`);
  const year = anchor && new Date(anchor / 1000).getUTCFullYear();
  if (year && !(months && year >= 1700 && year <= 2261)) refuse("set anchor only with months, and to a year from 1700 to 2261");
  checkCalendar(cron || "", zone || "");
  if (every || cron || months || catch_up) checkCatchUp(catch_up);
}

/** Throws unless a timer or schedule says what happens to missed occurrences. No default suits both bills and polls. */
export function checkCatchUp(catchUp = ""): void {
  if (["once", "skip", "all"].includes(catchUp)) return;
  refuse('a repeating timer or schedule needs the option catchUp: after missed occurrences, "all" fires for each, "skip" for the latest, '
    + 'and "once" for the oldest, which was the default');
}

const most = (sizes: number[]) => sizes.reduce((max, size) => Math.max(max, size), 0);
const total = (sizes: number[]) => sizes.reduce((sum, size) => sum + size, 0);
const sizeOf = (message?: Packed) => message?.data?.length ?? 0;

/** Measures a result against the limits that an operator can set, by their names. */
export function amounts({ state, reply, events = [], timers = [], entries = [], journal = [] }: Result): Record<string, number> {
  const values = [...new Map(entries.map(({ table, key, value }) => [`${table} ${key?.join()}`, sizeOf(value)])).values()];
  const timed = [...new Map(timers.map(({ name, set }) => [name, sizeOf(set?.event ?? set?.command)])).values()];
  const messages = [...events.map(({ message }) => sizeOf(message)), ...timed], stateSize = state?.length ?? 0, replySize = reply?.length ?? 0;
  return {
    "entities.State": Math.max(stateSize, most(values)),
    "entities.Reply": replySize,
    "entities.Event": most(messages),
    "entities.Rows": events.length,
    "entities.Timers": timed.length,
    "entities.Entries": values.length,
    "entities.Record": stateSize + replySize + total(messages) + total(values) + total(journal.map(({ event }) => sizeOf(event))),
  };
}

/** Describes the first of a node's default limits that a result exceeds. */
export function exceededLimit(result: Result): string | undefined {
  const { events = [], entries = [] } = result, measured = amounts(result);
  measured["entities.Name"] = most(events.map(({ to }) => byteLength(to.id)));
  measured["of a table's key"] = most(entries.map(({ key, value }) => (value && key?.length) ?? 0));
  const limits: [string, string, number][] = [
    ["bytes of state or of a table's entry", "entities.State", 4 << 20],
    ["bytes of reply", "entities.Reply", 4 << 20],
    ["bytes in an event", "entities.Event", 4 << 20],
    ["bytes in an id", "entities.Name", 255],
    ["bytes in a table's key", "of a table's key", 1024],
    ["events", "entities.Rows", 1000],
    ["changed timers", "entities.Timers", 1000],
    ["changed table entries", "entities.Entries", 10_000],
    ["bytes of changes", "entities.Record", 12 << 20],
  ];
  const found = limits.find(([, name, limit]) => (measured[name] ?? 0) > limit);
  return found && `the handler produced ${measured[found[1]]} ${found[0]}, and a node's limit is ${found[2]} (limit ${found[1]})`;
}
