/** Loads the application's own source files on Bun, and resolves their imports. */

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, isAbsolute } from "node:path";
import { identifiersIn, NAME, type Range, Script } from "./syntax.js";

interface Transpiler {
  transformSync(source: string): string;
  scanImports(source: string): { path: string }[];
}

declare const Bun: {
  main: string;
  resolveSync(specifier: string, folder: string): string;
  Transpiler: new (options: object) => Transpiler;
};

const OWN_CODE = /^(?!.*[\\/]node_modules[\\/]).*\.[cm]?([jt]sx?)$/;
const IMPORT = /^(import|export) ([^;"]*?) from "(.+?)"/gm;
const ENTRY = new RegExp(`(${NAME})(?: as (${NAME}))?`, "gu");

export interface Described {
  module: Module;
  range: Range;
  names: Set<string>;
}

/** A source file as JavaScript, without its types. */
export class Module {
  readonly text: string;
  /** The paths of the application's files that it imports, by their specifiers. */
  readonly imports = new Map<string, string>();
  /** Its statements `import … from` and `export … from`. */
  readonly links: RegExpExecArray[];
  #script?: Script;
  #functions?: Described[];

  constructor(readonly path: string) {
    const extension = OWN_CODE.exec(path)?.[1]; // a compiled program has none
    const loader = extension?.startsWith("ts") ? extension : "jsx";
    const transpiler = new Bun.Transpiler({ loader, target: "bun" });
    this.text = transpiler.transformSync(readFileSync(path, "utf8").replace(/^#!.*/, ""));
    this.links = [...this.text.matchAll(IMPORT)];
    for (const { path: specifier } of transpiler.scanImports(this.text)) {
      try {
        const target = Bun.resolveSync(specifier, dirname(path));
        if (isAbsolute(target) && OWN_CODE.test(target)) this.imports.set(specifier, target);
      } catch {
        // It is an optional import, which the application cannot load either.
      }
    }
  }

  /** Returns the names under which this module may call a function of another. */
  namesFor(home: Module, name: string): Set<string> {
    const names = new Set([name]);
    for (const [, , clause = "", specifier = ""] of this.links) {
      for (const [, original, alias] of clause.matchAll(ENTRY)) {
        if (original === name && alias) names.add(alias);
      }
      if (this.imports.get(specifier) === home.path) names.add(clause.split(",")[0] ?? "");
    }
    return names;
  }

  get functions(): Described[] {
    return (this.#functions ??= this.script.callables.map(({ range }) => ({
      module: this,
      range,
      names: identifiersIn(this.text.slice(...range)),
    })));
  }

  get script(): Script {
    return (this.#script ??= new Script(this.text));
  }
}

/** A test starts many sandboxes, but a server must not keep the files in memory. */
const recent = new Map<string, WeakRef<Module>>();

/** Returns the application's modules by path. Throws if a file cannot be read. */
export function applicationModules(): Map<string, Module> {
  const modules = new Map<string, Module>();
  // The cache lacks the modules that are still running, but has those with a computed name.
  const loaded = Object.keys(createRequire(Bun.main).cache);
  const paths = new Set([Bun.main, ...loaded.filter((x) => isAbsolute(x) && OWN_CODE.test(x))]);
  for (const path of paths) {
    const module = recent.get(path)?.deref() ?? new Module(path);
    recent.set(path, new WeakRef(module));
    modules.set(path, module);
    for (const each of module.imports.values()) paths.add(each);
  }
  return modules;
}

/** Returns what a list such as `a, b as c` provides under a name. */
export function originalOf(name: string, list: string): string | undefined {
  const entries = list.matchAll(ENTRY);
  return [...entries].find(([, original, alias]) => (alias ?? original) === name)?.[1];
}
