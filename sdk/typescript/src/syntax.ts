/**
 * Finds the functions, variables and property names in JavaScript that the runtime has accepted.
 * No runtime exposes its parser, and the package has no dependencies.
 */

export const NAME = String.raw`[\p{ID_Start}$_][\p{ID_Continue}$]*`;
const IDENTIFIER = new RegExp(NAME, "gu");
const PROPERTY = new RegExp(
  [
    String.raw`(?<!\.)\.(${NAME})(?![\p{ID_Continue}$(])`, // item.name
    String.raw`[{,/\n]\s*(${NAME})(?=\s*[:,}=])`, // { name: 1 }, { name } and { name = 1 }
    String.raw`["']([^"'\s]+)["'](?=\s*[:\]])`, // { "name": 1 } and item["name"]
  ].join("|"),
  "gu",
);
const LITERAL = new RegExp(
  [
    String.raw`//.*|/\*[^]*?\*/`,
    ...['"', "'"].map((q) => String.raw`${q}[^${q}\\]*(?:\\[^][^${q}\\]*)*${q}`),
    // A regular expression stands where no operand has just ended.
    String.raw`/(?<=(?:^|[(,=:[!&|?{;>]|\breturn)\s*/)` +
      String.raw`(?:[^/\\[\n]|\\.|\[(?:[^\]\\\n]|\\.)*\])+/\w*`,
    "[`{}]",
  ].join("|"),
  "g",
);
const TEMPLATE = /[^`\\$]*(?:(?:\\[^]|\$(?!\{))[^`\\$]*)*(?:`|\$\{)/y;
const START = String.raw`(?<![\p{ID_Continue}$#]|(?<!\.)\.)`; // of a word that is no member
const WORD = new RegExp(START + NAME, "gu");
const PATTERN_PART = new RegExp(String.raw`${NAME}(\s*:|\]\s*:)?|=`, "gu");
const ASSIGNMENT = new RegExp(
  [
    String.raw`${START}(${NAME})(?:\.${NAME})*\s*(?:\?\?|\|\|)?=(?![=>])`, // name.member = value
    String.raw`\((${NAME}),(?=\s*\{)`, // Object.assign(name, { … }), or a bundler's namespace
  ].join("|"),
  "gu",
);
const DECLARATION = new RegExp(String.raw`${START}(?:const|let|var)\b(?!\s*[:(])`, "gu");
const NAMED = new RegExp(
  String.raw`${START}(function|class)\b[\s*]*(${NAME})?(?=\s*[({]|\s+extends)`,
  "gu",
);
const LAST_NAME = new RegExp(String.raw`(${NAME})\s*$`, "u");
const KEY = new RegExp(String.raw`(${NAME})\s*[:=]\s*(?:async\s*)?(?:function[\s*]*)?$`, "u");
const CONTROL = /^(?:if|for|await|while|switch|with)$/;
const TOP: Range = [-1, Infinity];
const KEYWORDS = new Set(
  `arguments async await break case catch class const continue debugger default delete do else
  extends false finally for function if import in instanceof let new null return static super
  switch this throw true try typeof undefined var void while yield`.split(/\s+/),
);

/** The position of a first character, and the one after the last. */
export type Range = readonly [start: number, end: number];

/** A function or class. Its `key` is its name, or that of its variable or property. */
export interface Callable {
  range: Range;
  key: string | undefined;
}

export interface Variable {
  scope: Range;
  /** The expression or function with which it is declared. */
  value?: Range;
  /** In a pattern such as `{ key: name }`, the member that it takes. */
  key?: string | undefined;
  /** For a parameter, the key of its function, or "" if that has none. */
  parameterOf?: string;
}

export function identifiersIn(source: string): Set<string> {
  return new Set(source.match(IDENTIFIER));
}

export function propertiesIn(source: string): string[] {
  return [...source.matchAll(PROPERTY)].map(([, a, b, c]) => String(a ?? b ?? c));
}

export function sourceOf(target: object): string {
  return Function.prototype.toString.call(target);
}

/** Returns the variables that a function uses but does not declare. */
export function freeVariables(target: object): Set<string> {
  const script = new Script(sourceOf(target));
  const free = [...script.uses([0, script.code.length])].filter(
    ([name, at]) => !script.resolve(name, at),
  );
  return new Set(free.map(([name]) => name));
}

export class Script {
  /** The text with spaces in place of comments and the content of literals. */
  readonly code: string;
  /** In the order of the text. */
  readonly callables: Callable[] = [];
  readonly variables = new Map<string, Variable[]>();
  /** By name, the values that are assigned to a variable or to its members. */
  readonly assigned = new Map<string, Range[]>();
  /** For each position, that of the innermost open bracket, or -1. */
  readonly #outer: Int32Array;
  /** For each opening bracket, the position after its closing one. */
  readonly #ends = new Map<number, number>();

  constructor(readonly text: string) {
    const code = (this.code = withoutLiterals(text));
    this.#outer = new Int32Array(code.length);
    for (let at = 0, open = -1; at < code.length; at++) {
      this.#outer[at] = open;
      if ("([{".includes(code.charAt(at))) open = at;
      else if (")]}".includes(code.charAt(at))) {
        this.#ends.set(open, at + 1);
        open = this.opening(open);
      }
    }
    for (const { index } of code.matchAll(/=>|\)\s*\{/g)) this.#addFunction(index);
    for (const found of code.matchAll(NAMED)) this.#addNamed(found);
    for (const found of code.matchAll(DECLARATION)) this.#addDeclarators(endOfMatch(found));
    for (const found of code.matchAll(ASSIGNMENT)) {
      append(this.assigned, String(found[1] ?? found[2]), this.#expression(endOfMatch(found)));
    }
    this.callables.sort((a, b) => a.range[0] - b.range[0]);
    for (const all of this.variables.values()) all.sort((a, b) => a.scope[0] - b.scope[0]);
  }

  /** Yields the variables that a range uses, with their positions. */
  *uses([start, end]: Range): Iterable<[name: string, at: number]> {
    for (const found of this.code.slice(start, end).matchAll(WORD)) {
      const [name, at] = [found[0], start + found.index];
      const next = this.#next(at + name.length);
      const isKey = this.code[next] === ":" && /[{,]\s*$/.test(this.before(at));
      const isDefined = this.code[next] === "(" && this.code[this.#next(this.end(next))] === "{";
      const isOf = name === "of" && /\bfor\s*(?:await\s*)?$/.test(this.before(this.opening(at)));
      if (!isKey && !isDefined && !isOf && !KEYWORDS.has(name)) yield [name, at];
    }
  }

  /** Returns the variable that a name means at a position, unless it is imported or global. */
  resolve(name: string, at: number): Variable | undefined {
    const all = this.variables.get(name) ?? [];
    let index = countBefore(all, at + 1, ({ scope }) => scope[0]) - 1;
    while ((all[index]?.scope[1] ?? Infinity) <= at) index--;
    return all[index];
  }

  /** Returns the first function or class that begins at or after a position. */
  callableFrom(at: number): Callable | undefined {
    return this.callables[countBefore(this.callables, at, ({ range }) => range[0])];
  }

  /** Returns the position of the innermost bracket that is open at a position, or -1. */
  opening(at: number): number {
    return this.#outer[at] ?? -1;
  }

  /** Returns the position after the bracket that closes an opening one. */
  end(opening: number): number {
    return this.#ends.get(opening) ?? this.code.length;
  }

  /** Returns the code just before a position. */
  before(at: number): string {
    return this.code.slice(Math.max(at - 100, 0), at);
  }

  /** Returns the property or variable whose value begins at a position. */
  keyAt(at: number): string | undefined {
    return KEY.exec(this.before(at))?.[1];
  }

  /** Returns the expression at a position, or the function or class, which ends without a `;`. */
  valueAt(start: number): Range {
    const at = this.#next(start);
    if (!/^(?:async )?function\b|^class\b/.test(this.code.slice(at, at + 20))) {
      return this.#expression(at);
    }
    return [at, this.#endOfBody(at)];
  }

  #endOfBody(at: number): number {
    while (!"{".includes(this.code.charAt(at))) at = this.#ends.get(at) ?? at + 1;
    return this.end(at);
  }

  #next(at: number): number {
    while (/\s/.test(this.code.charAt(at))) at++;
    return at;
  }

  #expression(start: number): Range {
    let end = start;
    while (!",;)]}".includes(this.code.charAt(end))) end = this.#ends.get(end) ?? end + 1;
    return [start, end];
  }

  /** Returns the scope of a declaration: the loop in whose head it stands, or else its block. */
  #block(at: number): Range {
    const head = this.opening(at);
    if (this.code[head] === "(") {
      const body = this.#next(this.end(head));
      return [head, this.code[body] === "{" ? this.end(body) : this.#expression(body)[1]];
    }
    do at = this.opening(at);
    while (at >= 0 && this.code[at] !== "{");
    return at < 0 ? TOP : [at, this.end(at)];
  }

  /** Adds the function with an arrow, or with the end of its parameters, at a position. */
  #addFunction(at: number): void {
    const isArrow = this.code[at] === "=";
    const head = this.before(isArrow ? at : at + 1);
    const last = (isArrow ? at : at + 1) - (head.length - head.trimEnd().length);
    const single = LAST_NAME.exec(head)?.[1]; // a parameter without parentheses
    const start = single ? last - single.length : this.opening(last - 1);
    const name = isArrow ? undefined : LAST_NAME.exec(this.before(start))?.[1];
    if (CONTROL.test(name ?? "")) return;
    const body = this.#next(at + (isArrow ? 2 : 1));
    const end = this.code[body] === "{" ? this.end(body) : this.#expression(body)[1];
    const key = this.keyAt(start) ?? name;
    this.callables.push({ range: [start, end], key });
    this.#declare([start, last], { scope: [start, end], parameterOf: key ?? "" });
  }

  #addNamed(found: RegExpExecArray): void {
    const { 1: keyword, 2: name, index } = found;
    const value: Range = [index, this.#endOfBody(index)];
    if (keyword === "class") this.callables.push({ range: value, key: name });
    if (name) append(this.variables, name, { scope: this.#block(index), value });
  }

  #addDeclarators(first: number): void {
    const scope = this.#block(first);
    for (let at = first, more = true; more; more = this.code[at++] === ",") {
      const start = this.#next(at);
      const name = /^[^\s=,;)]*/.exec(this.code.slice(start, start + 200))?.[0] ?? "";
      const end = this.#ends.get(start) ?? start + name.length;
      const value = this.#expression(end);
      this.#declare([start, end], { scope, value });
      at = value[1];
    }
  }

  /** Declares the names in a pattern or a list of parameters. */
  #declare([start, end]: Range, variable: Variable): void {
    let afterDefault = 0;
    for (const found of this.code.slice(start, end).matchAll(PATTERN_PART)) {
      const at = start + found.index;
      if (at < afterDefault || found[1]) continue;
      if (found[0] === "=") afterDefault = this.#expression(at)[1];
      else
        append(
          this.variables,
          found[0],
          at > start ? { ...variable, key: this.keyAt(at) } : variable,
        );
    }
  }
}

/** Returns how many of the sorted items begin before a position. */
function countBefore<T>(items: readonly T[], at: number, startOf: (item: T) => number): number {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (startOf(items[middle] as T) < at) low = middle + 1;
    else high = middle;
  }
  return low;
}

function endOfMatch(found: RegExpExecArray): number {
  return found.index + found[0].length;
}

function append<T>(lists: Map<string, T[]>, key: string, item: T): void {
  if (!lists.get(key)?.push(item)) lists.set(key, [item]);
}

/** Blanks comments and literals. An expression in a template keeps its place, in parentheses. */
function withoutLiterals(text: string): string {
  const braces: boolean[] = []; // whether each open one belongs to a template
  let [code, done] = ["", 0];
  for (let found; (LITERAL.lastIndex = done), (found = LITERAL.exec(text));) {
    let [part] = found;
    if (part === "{") braces.push(false);
    else if (part === "`" || (part === "}" && braces.pop())) {
      TEMPLATE.lastIndex = found.index + 1;
      const rest = TEMPLATE.exec(text)?.[0] ?? "";
      if (rest.endsWith("{")) braces.push(true);
      const end = rest.endsWith("{") ? "(" : "`";
      part = (part === "}" ? ")" : part) + end.padStart(rest.length);
    } else if (part !== "}") part = (/^\/[/*]/.test(part) ? "" : '"').padEnd(part.length);
    code += text.slice(done, found.index) + part;
    done = found.index + part.length;
  }
  return code + text.slice(done);
}
