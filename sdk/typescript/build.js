// Compiles the package: ES modules into build/src, and CommonJS into build/cjs.

import { execSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";

process.chdir(import.meta.dirname);

// npm runs this script when a project installs this folder, but does not install its compiler.
if (!existsSync("node_modules/typescript")) {
  const options = "--prefix . --no-global --include=dev --ignore-scripts --prefer-offline";
  execSync(`npm ci ${options}`, { stdio: "inherit" });
}

// TypeScript stays at 6.0: version 7 lacks this API, and typescript-eslint does not accept it.
const { default: ts } = await import("typescript");
const { config } = ts.readConfigFile("tsconfig.json", ts.sys.readFile);
const sources = readdirSync("src").map((name) => `src/${name}`);

function compile(outDir, settings) {
  // The project's tests check the types; here, that would only make each installation slower.
  const json = { ...config.compilerOptions, ...settings, rootDir: "src", outDir, noCheck: true };
  const { options } = ts.convertCompilerOptionsFromJson(json, ".");
  const { emitSkipped } = ts.createProgram(sources, options).emit(undefined, write);
  if (emitSkipped) throw new Error(`${outDir} was not built: run npx tsc to see why`);
}

function write(path, text) {
  mkdirSync(dirname(path), { recursive: true });
  // `#private` is an error for tsc's default target, and makes the classes of two copies differ.
  writeFileSync(path, path.endsWith(".d.ts") ? text.replace(/^ *#private;\r?\n/gm, "") : text);
}

compile("build/src", {});
compile("build/cjs", { module: "commonjs", verbatimModuleSyntax: false });
write("build/cjs/package.json", '{ "type": "commonjs" }\n');
