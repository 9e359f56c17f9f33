/**
 * Cron schedules for the sandbox. In a cluster, the entity host evaluates them; both are tested
 * against one table of forms. A local time is held as the UTC time with the same digits.
 */

const SECOND_MS = 1000;
const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;
const DAY_MS = 86_400_000;
const SEARCH_MS = 51 * 366 * DAY_MS;
const MONTHS = "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC".split(" ");
const WEEKDAYS = "SUN MON TUE WED THU FRI SAT".split(" ");
/** The IANA names of three letters. `Intl` accepts more, such as `PST`. */
const SHORT_ZONES = "CET EET EST GMT HST MET MST PRC ROC ROK UCT UTC WET".split(" ");

/** Returns the first matching time after a time. */
type Next = (afterMs: number) => number;
/** Returns how far a zone's clock is ahead of UTC at a time, in milliseconds. */
type Offset = (atMs: number) => number;

/** Returns a function that finds the next time of a schedule. Throws if a cluster refuses it. */
export function parseCron(expression: string, timeZone: string): Next {
  const fields = expression.toUpperCase().trim().split(/\s+/);
  const example = 'minute, hour, day, month and weekday, as in "0 9 * * MON-FRI"';
  const invalid = new TypeError(`invalid cron expression "${expression}": write ${example}`);
  if (fields.length !== 5 && fields.length !== 6) throw invalid;
  const nextLocal = localSchedule(fields.length === 5 ? ["0", ...fields] : fields, invalid);
  const atTimeOfDay = fields.length === 5 && !fields.slice(0, 2).some((f) => f.startsWith("*"));
  return (atTimeOfDay ? oncePerLocalTime : wheneverShown)(nextLocal, offsetOf(timeZone));
}

/** Runs at the first of two equal local times, and for a skipped one when the clock jumps. */
function oncePerLocalTime(nextLocal: Next, offset: Offset): Next {
  return (afterMs) => {
    for (let local = nextLocal(afterMs + offset(afterMs)); ; local = nextLocal(local)) {
      const [early, late] = [local - offset(local - DAY_MS), local - offset(local + DAY_MS)];
      const at = [early, late].find((each) => each + offset(each) === local);
      const due = at ?? clockChange(offset, late, early);
      if (due > afterMs) return due;
    }
  };
}

/** Runs whenever the clock shows a matching time: twice in a repeated hour, never in a gap. */
function wheneverShown(nextLocal: Next, offset: Offset): Next {
  return (afterMs) => {
    let [from, shift] = [afterMs, offset(afterMs)];
    let due = nextLocal(from + shift) - shift;
    for (;;) {
      const until = Math.min(due, from + 7 * DAY_MS);
      if (offset(until) !== shift) {
        from = clockChange(offset, from, until);
        shift = offset(from);
        due = nextLocal(from + shift - 1) - shift;
      } else if (until === due) return due;
      else from = until;
    }
  };
}

/** Returns the first time after `from` with another offset, which `until` has. */
function clockChange(offset: Offset, from: number, until: number): number {
  const before = offset(from);
  while (until - from > 1) {
    const middle = Math.floor((from + until) / 2);
    if (offset(middle) === before) from = middle;
    else until = middle;
  }
  return until;
}

function offsetOf(timeZone: string): Offset {
  // Swedish dates have the order of ISO 8601.
  const style = { timeZone, dateStyle: "short", timeStyle: "medium" } as const;
  const format = new Intl.DateTimeFormat("sv", style);
  const resolved = format.resolvedOptions().timeZone;
  const misspelled = resolved !== timeZone && resolved.toLowerCase() === timeZone.toLowerCase();
  const abbreviated = timeZone.length === 3 && !SHORT_ZONES.includes(timeZone);
  if (misspelled || abbreviated || !/^[A-Z]/.test(timeZone)) {
    throw new TypeError(`unknown time zone "${timeZone}": use a name such as "Europe/Berlin"`);
  }
  return (atMs) => Date.parse(`${format.format(atMs).replace(" ", "T")}Z`) - floor(atMs, SECOND_MS);
}

/** Returns the schedule of six fields, from second to weekday, in local time. */
function localSchedule(fields: string[], invalid: Error): Next {
  const terms = (index: number) => fields[index]?.split(",") ?? [];
  const numbers = (index: number, low: number, high: number, names: string[] = []) =>
    new Set(terms(index).flatMap((term) => expand(term, { low, high, names, invalid })));
  const [seconds, minutes, hours] = [numbers(0, 0, 59), numbers(1, 0, 59), numbers(2, 0, 23)];
  const months = numbers(4, 1, 12, MONTHS);
  const days = terms(3).map((term) => dayOfMonth(term, invalid));
  const weekdays = terms(5).map((term) => dayOfWeek(term, invalid));
  const both = fields[3]?.startsWith("*") || fields[5]?.startsWith("*");
  const matchesDate = (date: Date) => {
    if (!months.has(date.getUTCMonth() + 1)) return false;
    const [day, weekday] = [days.some((is) => is(date)), weekdays.some((is) => is(date))];
    return both ? day && weekday : day || weekday;
  };
  return (afterMs) => {
    for (let at = floor(afterMs, SECOND_MS) + SECOND_MS; at < afterMs + SEARCH_MS;) {
      const date = new Date(at);
      if (!matchesDate(date)) at = floor(at, DAY_MS) + DAY_MS;
      else if (!hours.has(date.getUTCHours())) at = floor(at, HOUR_MS) + HOUR_MS;
      else if (!minutes.has(date.getUTCMinutes())) at = floor(at, MINUTE_MS) + MINUTE_MS;
      else if (!seconds.has(date.getUTCSeconds())) at += SECOND_MS;
      else return at;
    }
    throw invalid;
  };
}

/** Parses numbers, `L` for the last day, or `LW` for the last day from Monday to Friday. */
function dayOfMonth(term: string, invalid: Error): (date: Date) => boolean {
  const [, last] = /^(LW?)(?:\/0*[1-9]\d*)?$/.exec(term) ?? [];
  if (last === "L") return (date) => daysLeft(date) === 0;
  if (last === "LW") {
    return (date) => date.getUTCDay() % 6 !== 0 && daysLeft(date) < (date.getUTCDay() < 5 ? 1 : 3);
  }
  const days = expand(term, { low: 1, high: 31, names: [], invalid });
  return (date) => days.includes(date.getUTCDate());
}

/** Parses numbers and names, `5L` for the last Friday, or `MON#2` for the second Monday. */
function dayOfWeek(term: string, invalid: Error): (date: Date) => boolean {
  const [, last, named, week] = /^(\d+)L$|^(\w+)#0*([1-5])$/.exec(term) ?? [];
  const days = expand(last ?? named ?? term, { low: 0, high: 7, names: WEEKDAYS, invalid });
  return (date) =>
    days.some((day) => day % 7 === date.getUTCDay()) &&
    (!last || daysLeft(date) < 7) &&
    (!week || Math.ceil(date.getUTCDate() / 7) === Number(week));
}

function daysLeft(date: Date): number {
  const last = new Date(Date.UTC(date.getUTCFullYear(), date.getUTCMonth() + 1, 0));
  return last.getUTCDate() - date.getUTCDate();
}

interface Field {
  low: number;
  high: number;
  names: string[];
  invalid: Error;
}

/** Returns the numbers of `*`, `5` or `5-9`, each with an optional step such as `/2`. */
function expand(term: string, { low, high, names, invalid }: Field): number[] {
  const [, star, first, last, step] = /^(?:(\*)|(\w+)(?:-(\w+))?)(?:\/(\d+))?$/.exec(term) ?? [];
  const number = (text = "") =>
    names.includes(text) ? low + names.indexOf(text) : /^\d+$/.test(text) ? Number(text) : NaN;
  const from = star ? low : number(first);
  const to = last ? number(last) : star || step ? high : from;
  const stride = Number(step ?? 1);
  if (!(low <= from && from <= to && to <= high && stride > 0)) throw invalid;
  return Array.from({ length: Math.floor((to - from) / stride) + 1 }, (_, n) => from + n * stride);
}

function floor(ms: number, unitMs: number): number {
  return Math.floor(ms / unitMs) * unitMs;
}
