/** Validates calendars as a node does, so that a mistake shows in tests. */
import { ZONES } from "./zones.js";

const MONTHS = "january february march april may june july august september october november december".split(" ");
const WEEKDAYS = "sunday monday tuesday wednesday thursday friday saturday".split(" ");
const FIELDS: [name: string, low: number, high: number, names: string[]][] = [
  ["minute", 0, 59, []], ["hour", 0, 23, []], ["day of the month", 1, 31, []], ["month", 1, 12, MONTHS], ["day of the week", 0, 7, WEEKDAYS],
];
const MONTH_DAYS = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/** Throws a RangeError for an invalid cron expression or time zone. */
export function checkCalendar(cron = "", zone = ""): void {
  const problem = cron && cronProblem(cron);
  if (problem) throw new RangeError(`the cron expression "${cron.slice(0, 64)}" is not valid: ${problem}`);
  if (zone && !ZONES.has(zone)) throw new RangeError(`"${zone.slice(0, 64)}" is not an IANA time zone, such as Europe/Berlin`);
}

function cronProblem(text: string): string | undefined {
  const parts = text.toLowerCase().trim().split(/\s+/), listed: number[][] = [];
  if (text.length > 256) return "it is longer than 256 bytes";
  if (/^@(yearly|annually|monthly|weekly|daily|midnight|hourly)$/.test(parts.join(" "))) return undefined;
  if (parts.length !== 5) return "give five fields (minute, hour, day of the month, month, day of the week), or @daily";
  for (const [i, [name, low, high, names]] of FIELDS.entries()) {
    const items = (parts[i] ?? "").split(",").filter((item) => item).map((item) => valuesOf(item, low, high, names));
    if (items.some((values) => values.length === 0)) return `${name} ${parts[i]?.toUpperCase()}: give values from ${low} to ${high}, as in 1,3-5 or */2`;
    listed.push(items.flat());
  }
  const [minutes = [], hours = [], days = [], months = [], weekdays = []] = listed;
  const byDate = days.some((day) => months.some((month) => day <= (MONTH_DAYS[month - 1] ?? 0))), byWeekday = weekdays.length > 0;
  const wildcard = `${parts[2]},${parts[4]}`.split(",").some((item) => /^[*?](-[^/]*)?(\/\+?0*1)?$/.test(item));
  return minutes.length && hours.length && months.length && (wildcard ? byDate && byWeekday : byDate || byWeekday) ? undefined : "it matches no date";
}

/** Returns the values of one element of a field's list, or none if it is invalid. */
function valuesOf(item: string, low: number, high: number, names: string[]): number[] {
  const number = (text: string, least: number, most: number) => (/^\+?\d+$/.test(text) && +text >= least && +text <= most ? +text : NaN);
  const value = (text: string) => {
    const at = names.findIndex((name) => text === name || text === name.slice(0, 3));
    return at >= 0 ? low + at : number(text, low, high);
  };
  if (high === 31 && item === "l") return [28]; // every month has a last day
  const nth = names === WEEKDAYS && (/^([^#]*)#(.*)$/.exec(item) ?? /^(.*)l$/.exec(item));
  if (nth) return Number.isNaN(value(nth[1] ?? "") + number(nth[2] ?? "1", 1, 5)) ? [] : [0];
  const [, start = "", end, stepText] = /^([^-/]*)(?:-([^/]*))?(?:\/(.*))?$/.exec(item) ?? [];
  const any = start === "*" || start === "?", step = number(stepText ?? "1", 1, 2 ** 63), first = any ? low : value(start);
  let last = any ? high : end !== undefined ? value(end) : stepText !== undefined ? high : first;
  if (names === WEEKDAYS && last === 0 && first > 0) last = 7;
  const values = [];
  for (let next = first; step > 0 && next <= last; next += step) values.push(next);
  return values;
}
