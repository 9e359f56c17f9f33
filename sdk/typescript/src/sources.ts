/**
 * Finds helper functions in the application's source files, on Bun, whose inspector cannot read
 * closures. Like the inspector, it follows only what a function names: a field that unrelated code
 * spells must not pass for one that the kind knows.
 */

import type { Code } from "./entity.js";
import { applicationModules, type Described, type Module, originalOf } from "./modules.js";
import { freeVariables, identifiersIn, NAME, propertiesIn } from "./syntax.js";
import { type Range, Script, sourceOf, type Variable } from "./syntax.js";

const REQUIRE = /\b\w*(?:require|import)\("(.+?)"\)/g;
const CALL = new RegExp(String.raw`(${NAME})\)?\(`, "gu");
const MEMBERS = new RegExp(String.raw`(?:\??\.${NAME})*`, "uy");
const WRAPPED = new RegExp(`(${NAME}): [\\w$.]+\\(`, "gu");
/** The share of identifiers that a method and its source have in common, at least. */
const LIKENESS_MIN = 0.5;
const SCHEMA_FIELD = new RegExp(
  String.raw`[{,]\s*(${NAME})(?=[,\s}]|: (?!true|false|null)\p{L})`,
  "gu",
);

/** @internal Its constructor throws if a file cannot be read. */
export class Sources {
  readonly #modules = applicationModules();

  /** Returns the property names in the helpers of a kind's methods. */
  helperNames({ functions, methods }: Code): string[] {
    const search = new Search(this.#modules);
    const found = functions.map((each) => !freeVariables(each).size || search.addMethod(each));
    if (found.includes(false)) search.addWrapped(new Set(methods.keys()));
    return search.finish();
  }
}

/** A function whose variables are being followed. */
interface User {
  /** Its identifiers. Of an object, only the members with these names count. */
  names: Set<string>;
  seen: Set<string>;
  /** The members that the last step has added to `names`, as in `const read = tools.read`. */
  via?: string;
  /** Whether all members count, because the object is passed on or has a computed key. */
  isWhole?: boolean;
}

class Search {
  readonly #names = new Set<string>();
  readonly #helpers = new Map<Range, Module>();

  constructor(private readonly modules: ReadonlyMap<string, Module>) {}

  /**
   * Follows a method, which does not tell where it is defined, and whose text Bun has rewritten.
   * The most similar function stands for it. Returns whether that has the same identifiers.
   */
  addMethod(method: object): boolean {
    const source = sourceOf(method);
    const own = identifiersIn(source.slice(...(new Script(source).callables[0]?.range ?? [])));
    const mentions = ({ text }: Module) => [...own].filter((name) => text.includes(name)).length;
    const likeness = ({ names }: Described) => {
      const shared = names.intersection(own).size;
      return shared / (names.size + own.size - shared);
    };
    const candidates = best([...this.modules.values()], mentions).flatMap((each) => each.functions);
    const found = best(candidates, likeness).filter((each) => likeness(each) >= LIKENESS_MIN);
    for (const { module, range, names } of found) {
      this.#helpers.set(range, module);
      for (const [name, at] of module.script.uses(range)) {
        const variable = module.script.resolve(name, at);
        if (variable?.parameterOf === undefined || variable.scope[0] >= range[0]) continue;
        const members = identifiersIn(membersAfter(module.script, at + name.length));
        this.#addInjected(module, variable, members, { names, seen: new Set() });
      }
    }
    return found.some((each) => likeness(each) === 1);
  }

  /** Follows each property such as `add: traced(…)`, because a package may wrap a method. */
  addWrapped(methods: Set<string>): void {
    for (const module of this.modules.values()) {
      for (const { index, 1: name = "" } of module.text.matchAll(WRAPPED)) {
        if (!methods.has(name)) continue;
        const value = module.script.valueAt(index + name.length + 1);
        this.#addValue(module, value, { names: methods, seen: new Set() });
      }
    }
  }

  /** Follows the helpers that were found, and returns all names. */
  finish(): string[] {
    for (const [range, module] of this.#helpers) {
      const source = module.text.slice(...range);
      const user = { names: identifiersIn(source), seen: new Set<string>() };
      for (const name of propertiesIn(source)) this.#names.add(name);
      this.#addRequired(module, source, user);
      for (const [name, at] of module.script.uses(range)) {
        const variable = module.script.resolve(name, at);
        if (!variable || variable.scope[0] < range[0]) {
          const end = at + name.length + membersAfter(module.script, at + name.length).length;
          const isIndexed = /^(?:\?\.)?\[/.test(module.script.code.slice(end, end + 3));
          this.#addVariable(module, name, variable, isIndexed ? whole(user) : user);
        }
      }
    }
    return [...this.#names];
  }

  #addVariable(module: Module, name: string, variable: Variable | undefined, user: User): void {
    if (!variable) this.#addImport(module, "import", name, user);
    else if (isNew(user, `${name} ${variable.scope[0]} ${module.path}`)) {
      const { script } = module;
      const assigned = script.assigned.get(name) ?? [];
      const own = assigned.filter(([at]) => script.resolve(name, at) === variable);
      for (const value of variable.value ? [variable.value, ...own] : own) {
        this.#addValue(module, value, alsoNaming(user, variable.key ?? ""));
      }
    }
  }

  /** Adds the functions and schemas of an expression. The keys of its other data are left out. */
  #addValue(module: Module, [start, end]: Range, user: User): void {
    const { script } = module;
    const counts = (at: number, key: string | undefined) => {
      const object = script.opening(at);
      const isMember = object >= start && script.code[object] === "{";
      if (!isMember || key === undefined || user.isWhole) return true;
      return user.names.has(key) || isArgument(script, object);
    };
    const addData = (range: Range) => {
      this.#addRequired(module, module.text.slice(...range), user);
      for (const found of script.code.slice(...range).matchAll(SCHEMA_FIELD)) {
        const object = script.opening(range[0] + found.index + 1);
        if (isArgument(script, object)) this.#names.add(String(found[1]));
      }
      for (const [name, at] of script.uses(range)) {
        if (!counts(at, script.keyAt(at) ?? name)) continue;
        const members = membersAfter(script, at + name.length);
        const isPassed = /^\([,)]$/.test(
          script.code.charAt(script.opening(at)) + script.code.charAt(at + name.length),
        );
        const next = isPassed ? whole(user) : alsoNaming(user, members);
        this.#addVariable(module, name, script.resolve(name, at), next);
      }
    };
    let done = start;
    for (let next; (next = script.callableFrom(done)) && next.range[0] < end;) {
      const { range, key } = next;
      addData([done, range[0]]);
      if (counts(range[0], key)) this.#helpers.set(range, module);
      done = range[1];
    }
    addData([done, end]);
  }

  /** Adds what a factory may get: all methods of these names, and the arguments of its calls. */
  #addInjected(home: Module, parameter: Variable, members: Set<string>, user: User): void {
    const factory = parameter.parameterOf ?? "";
    const own = home.script.resolve(factory, parameter.scope[0] - 1);
    for (const module of this.modules.values()) {
      const { script } = module;
      for (const { range, key } of script.callables) {
        if (key && members.has(key)) this.#helpers.set(range, module);
      }
      const names = module.namesFor(home, factory);
      for (const { index, 0: head, 1: name = "" } of script.code.matchAll(CALL)) {
        const opening = index + head.length - 1;
        const isOther = module === home && own && script.resolve(name, index) !== own;
        const isDefinition = script.callableFrom(opening)?.range[0] === opening;
        if (!names.has(name) || isOther || isDefinition) continue;
        this.#addValue(module, [opening, script.end(opening)], user);
      }
    }
  }

  /** Follows the statements `import … from` or `export … from` that provide a name. */
  #addImport(module: Module, keyword: "import" | "export", name: string, user: User): void {
    for (const [, statement, clause = "", specifier = ""] of module.links) {
      if (statement !== keyword) continue;
      const [outside = "", listed = ""] = clause.split("{");
      const original = clause === "*" ? name : originalOf(name, listed);
      if (original) this.#addExports(module, specifier, [original], user);
      else if (identifiersIn(outside).has(name)) {
        const names = outside.includes(`* as ${name}`) ? [] : ["default"];
        this.#addMembers(module, specifier, names, user);
      }
    }
  }

  #addRequired(module: Module, source: string, user: User): void {
    for (const [, specifier = ""] of source.matchAll(REQUIRE)) {
      this.#addMembers(module, specifier, ["default"], user);
    }
  }

  /** Adds the exports that the user of a whole module may mean. */
  #addMembers(importer: Module, specifier: string, more: string[], user: User): void {
    const text = this.modules.get(importer.imports.get(specifier) ?? "")?.text ?? "";
    const names = user.isWhole ? identifiersIn(text) : user.names;
    this.#addExports(importer, specifier, [...more, ...names], user);
  }

  #addExports(importer: Module, specifier: string, names: string[], user: User): void {
    const path = importer.imports.get(specifier) ?? "";
    const module = this.modules.get(path);
    if (!module) return;
    const { script } = module;
    const isCommonJs = !/^export /m.test(script.code);
    const listed = script.code.match(/^export \{[^}]*\};/gm)?.join() ?? "";
    for (const name of names.filter((each) => isNew(user, `${path}#${each}`))) {
      const local = originalOf(name, listed);
      const variable = script.resolve(local ?? name, 0);
      if (local ?? (isCommonJs || isExported(script, variable))) {
        this.#addVariable(module, local ?? name, variable, user);
      }
      // Compilers pass on the exports of another file in several ways.
      if (isCommonJs && !variable) {
        for (const each of module.imports.keys()) this.#addExports(module, each, [name], user);
      }
      this.#addImport(module, "export", name, user);
      const target = RegExp.escape(name);
      const heads = [String.raw`\bexports\.${target} =`, String.raw`\bmodule\.exports =`];
      if (name === "default") heads.push("^export default");
      for (const { index, 0: head } of script.code.matchAll(new RegExp(heads.join("|"), "gm"))) {
        this.#addValue(module, script.valueAt(index + head.length), alsoNaming(user, name));
      }
    }
  }
}

/** Returns whether a variable is declared in a statement that begins with `export`. */
function isExported(script: Script, variable: Variable | undefined): boolean {
  let line = -1;
  for (let at = variable?.value?.[0] ?? -1; at >= 0; at = script.opening(line)) {
    line = script.code.lastIndexOf("\n", at) + 1;
  }
  return line >= 0 && script.code.startsWith("export ", line);
}

/** Returns whether an object is the first argument of a call, as the fields of a schema are. */
function isArgument(script: Script, opening: number): boolean {
  return script.code.startsWith("({", opening - 1);
}

function whole(user: User): User {
  return { ...user, via: "*", isWhole: true };
}

/** Returns the members that follow a variable, such as `.tools.read`. */
function membersAfter(script: Script, at: number): string {
  MEMBERS.lastIndex = at;
  return MEMBERS.exec(script.code)?.[0] ?? "";
}

function isNew({ seen, via = "" }: User, what: string): boolean {
  return seen.size < seen.add(`${what} ${via}`).size;
}

/** Returns a user that also names the members in a text. */
function alsoNaming(user: User, via: string): User {
  const more = identifiersIn(via);
  if (more.isSubsetOf(user.names)) return user;
  return { ...user, names: user.names.union(more), via: user.isWhole ? "*" : via };
}

/** Returns the items with the highest score. */
function best<T>(items: readonly T[], score: (item: T) => number): T[] {
  const scores = items.map(score);
  const highest = scores.reduce((a, b) => Math.max(a, b), 0);
  return items.filter((_, index) => scores[index] === highest);
}
