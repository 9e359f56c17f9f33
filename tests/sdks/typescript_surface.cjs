// Prints the public surface of the TypeScript SDK in a folder: a line for each export, and for each
// signature or member of it, as the compiler shows them. Usage: node THIS NODE_MODULES SDK

const [modules, sdk] = process.argv.slice(2);
const ts = require(`${modules}/typescript`);

const entries = { parti: `${sdk}/src/index.ts`, "parti/testing": `${sdk}/src/testing.ts` };
const program = ts.createProgram(Object.values(entries), {
  strict: true,
  module: ts.ModuleKind.NodeNext,
  target: ts.ScriptTarget.ES2022,
  typeRoots: [`${modules}/@types`],
});
const checker = program.getTypeChecker();
const FORMAT = ts.TypeFormatFlags.NoTruncation | ts.TypeFormatFlags.InTypeAlias;
const show = (type, format) => checker.typeToString(type, undefined, format);

function isPublic(node) {
  return (
    node?.getSourceFile().fileName.startsWith(sdk) &&
    !(ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier) &&
    !(node.name && (ts.isPrivateIdentifier(node.name) || ts.isComputedPropertyName(node.name))) &&
    !node.getFullText().slice(0, node.getLeadingTriviaWidth()).includes("@internal")
  );
}

function printSignatures(name, signatures) {
  for (const signature of signatures.filter((each) => isPublic(each.declaration))) {
    const text = checker.signatureToString(signature, undefined, ts.TypeFormatFlags.NoTruncation);
    console.log(`${name} ${text}`);
  }
}

for (const [entry, path] of Object.entries(entries)) {
  const module = checker.getSymbolAtLocation(program.getSourceFile(path));
  for (const exported of checker.getExportsOfModule(module)) {
    const isAlias = exported.flags & ts.SymbolFlags.Alias;
    const symbol = isAlias ? checker.getAliasedSymbol(exported) : exported;
    const name = `${entry} ${exported.name}`;
    const typeOnly = exported.declarations.some(ts.isTypeOnlyImportOrExportDeclaration);
    console.log(`${name} is exported`);
    if (symbol.flags & ts.SymbolFlags.Value) {
      if (!typeOnly) console.log(`${name} is a value`);
      printSignatures(name, checker.getTypeOfSymbol(symbol).getCallSignatures());
      printSignatures(`${name} new`, checker.getTypeOfSymbol(symbol).getConstructSignatures());
    }
    const type = checker.getDeclaredTypeOfSymbol(symbol);
    if (symbol.flags & ts.SymbolFlags.TypeAlias) console.log(`${name} = ${show(type, FORMAT)}`);
    else if (symbol.flags & ts.SymbolFlags.Type) {
      for (const member of type.getProperties().filter((each) => isPublic(each.declarations[0]))) {
        const optional = member.flags & ts.SymbolFlags.Optional ? "?" : "";
        const text = show(checker.getTypeOfSymbol(member), ts.TypeFormatFlags.NoTruncation);
        console.log(`${name}.${member.name}${optional}: ${text}`);
      }
    }
  }
}
