/** Cron schedules for the sandbox. In a cluster, the entity host evaluates them. */

const MINUTE_MS = 60_000;
const SEARCH_MS = 9 * 366 * 86_400_000; // leap days can be eight years apart
const MONTHS = "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC".split(" ");
const WEEKDAYS = "SUN MON TUE WED THU FRI SAT".split(" ");

/**
 * Returns a function that finds the first matching minute after a time. It knows five fields with
 * lists, ranges, steps and names. Unlike the host, it makes no exception for changes of the clock.
 */
export function parseCron(expression: string, timeZone: string): (afterMs: number) => number {
  const fields = expression.toUpperCase().trim().split(/\s+/);
  const invalid = new TypeError(`the sandbox cannot schedule the cron expression "${expression}"`);
  if (fields.length !== 5) throw invalid;
  const parse = (index: number, low: number, high: number, names: string[] = []) =>
    new Set(fields[index]?.split(",").flatMap((term) => expand(term, low, high, names, invalid)));
  const [minutes, hours, days] = [parse(0, 0, 59), parse(1, 0, 23), parse(2, 1, 31)];
  const [months, weekdays] = [parse(3, 1, 12, MONTHS), parse(4, 0, 7, WEEKDAYS)];
  const eitherDay = !fields[2]?.startsWith("*") && !fields[4]?.startsWith("*");
  // Swedish dates have the order of ISO 8601.
  const format = new Intl.DateTimeFormat("sv", {
    timeZone,
    dateStyle: "short",
    timeStyle: "short",
  });
  return (afterMs) => {
    let at = (Math.floor(afterMs / MINUTE_MS) + 1) * MINUTE_MS;
    while (at < afterMs + SEARCH_MS) {
      const local = new Date(`${format.format(at).replace(" ", "T")}Z`);
      const day = days.has(local.getUTCDate());
      const weekday = weekdays.has(local.getUTCDay()) || weekdays.has(local.getUTCDay() || 7);
      const date =
        months.has(local.getUTCMonth() + 1) && (eitherDay ? day || weekday : day && weekday);
      if (!date || !hours.has(local.getUTCHours())) at += (60 - local.getUTCMinutes()) * MINUTE_MS;
      else if (minutes.has(local.getUTCMinutes())) return at;
      else at += MINUTE_MS;
    }
    throw invalid;
  };
}

function expand(term: string, low: number, high: number, names: string[], invalid: Error) {
  const [, first, last, step] = /^(\*|\w+)(?:-(\w+))?(?:\/(\d+))?$/.exec(term) ?? [];
  const number = (text = "?") => (names.includes(text) ? low + names.indexOf(text) : Number(text));
  const from = first === "*" ? low : number(first);
  const to = last ? number(last) : first === "*" || step ? high : from;
  const stride = Number(step ?? 1);
  if (!(low <= from && from <= to && to <= high && stride > 0)) throw invalid;
  return Array.from({ length: Math.floor((to - from) / stride) + 1 }, (_, n) => from + n * stride);
}
