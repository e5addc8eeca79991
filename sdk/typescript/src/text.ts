/** Reads the strings that have a logical type or members. It accepts the same spellings as the nodes. */

/** What a string field means. An empty string stands for the default. */
export interface Text {
  readonly type?: "DECIMAL" | "UUID" | "DATE";
  /** The former names of each member. */
  readonly members?: ReadonlyMap<string, readonly string[]>;
  readonly default: string;
}

const TYPES = {
  DECIMAL: { read: readDecimal, wanted: 'a decimal number such as "1234.50"' },
  UUID: { read: readUUID, wanted: 'a UUID such as "123e4567-e89b-12d3-a456-426614174000"' },
  DATE: { read: readDate, wanted: 'a date such as "2026-01-05"' },
};

function read({ type, members, default: empty }: Text, stored: string): string | undefined {
  if (members?.has(stored)) return stored;
  for (const [member, former] of members ?? []) if (former.includes(stored)) return member;
  return stored === "" ? empty : type && TYPES[type].read(stored);
}

/** Says what a value must be, or returns undefined if it fits. */
export function textProblem(text: Text, value: string): string | undefined {
  if (read(text, value) !== undefined) return undefined;
  return `must be ${text.type ? TYPES[text.type].wanted : `one of ${[...(text.members?.keys() ?? [])].join(", ")}`}`;
}

/** Returns a value in its usual spelling. Any string passes for a member, because a newer version may declare it. */
export function readText(text: Text | undefined, stored: string): string {
  const value = text && read(text, stored);
  if (value === undefined && text?.type) throw new TypeError(`"${stored.slice(0, 40)}" ${textProblem(text, stored)}`);
  return value ?? stored;
}

function readDecimal(text: string): string | undefined {
  const ascii = text.replace(/^\p{White_Space}+|(?<!\p{White_Space})\p{White_Space}+$|_/gu, "").replace(/(?!\d)\p{Nd}/gu, asciiDigit);
  const [, sign = "", whole = "", fraction = "", exponent = ""] = /^(?:\+|(-))?(\d*)(?:\.(\d*))?(e[-+]?0*\d{1,17})?$/i.exec(ascii) ?? [];
  return whole || fraction ? sign + (whole.replace(/^0+/, "") || "0") + (fraction && `.${fraction}`) + exponent : undefined;
}

/** Converts a digit of any script. Unicode assigns digits in runs of ten that begin with zero. */
function asciiDigit(digit: string): string {
  let before = 0;
  while (/\p{Nd}/u.test(String.fromCodePoint((digit.codePointAt(0) ?? 1) - before - 1))) before++;
  return String(before % 10);
}

function readUUID(text: string): string | undefined {
  const hex = /^(?:urn:)?(?:uuid:)?[{}]*([-\da-fA-F]+)[{}]*$/.exec(text)?.[1]?.replace(/-/g, "").toLowerCase();
  return /^(.{8})(.{4})(.{4})(.{4})(.{12})$/.exec(hex ?? "")?.slice(1).join("-");
}

const DAY_MS = 86_400_000;

function readDate(text: string): string | undefined {
  const [, year, , month, day, week, weekday = "1"] = /^(?!0000)(\d{4})(-?)(?:(\d\d)\2(\d\d)|W(\d\d)(?:\2([1-7]))?)$/.exec(text) ?? [];
  const format = (ms: number) => (Number.isNaN(ms) ? "" : new Date(ms).toISOString().slice(0, 10));
  if (!year) return undefined;
  if (!week) {
    const date = `${year}-${month}-${day}`;
    return format(Date.parse(date)) === date ? date : undefined;
  }
  // January 4 is always in the first week, and a week belongs to the year of its Thursday.
  const fourth = new Date(`${year}-01-04`);
  const monday = fourth.getTime() + (7 * (Number(week) - 1) - ((fourth.getUTCDay() + 6) % 7)) * DAY_MS;
  const date = format(monday + (Number(weekday) - 1) * DAY_MS);
  return format(monday + 3 * DAY_MS).startsWith(year) && !date.startsWith("+") ? date : undefined;
}
