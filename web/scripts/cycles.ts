/**
 * Fails if the imports of the SDK or the console form a cycle among files, or among the entries of a folder. A folder
 * `x/` and the file `x.ts` beside it are one entry. Imports of types, re-exports and dynamic imports count too.
 */

import { readFileSync } from "node:fs";
import { relative, sep } from "node:path";
import ts from "typescript";

interface Import {
  readonly from: string;
  readonly to: string;
}

/** Maps each node to the nodes that it imports, with one import as the evidence for each. */
type Graph = Map<string, Map<string, Import>>;

function specifierOf(node: ts.Node): ts.Node | undefined {
  if (ts.isImportDeclaration(node) || ts.isExportDeclaration(node)) return node.moduleSpecifier;
  if (ts.isImportTypeNode(node) && ts.isLiteralTypeNode(node.argument)) return node.argument.literal;
  if (ts.isCallExpression(node) && node.expression.kind === ts.SyntaxKind.ImportKeyword) return node.arguments[0];
  return undefined;
}

function importsOf(from: string, options: ts.CompilerOptions): Import[] {
  const imports: Import[] = [];
  const visit = (node: ts.Node): void => {
    const specifier = specifierOf(node);
    if (specifier && ts.isStringLiteralLike(specifier)) {
      const target = ts.resolveModuleName(specifier.text, from, options, ts.sys).resolvedModule;
      if (target && !target.isExternalLibraryImport) imports.push({ from, to: relative(".", target.resolvedFileName) });
    }
    ts.forEachChild(node, visit);
  };
  visit(ts.createSourceFile(from, readFileSync(from, "utf8"), ts.ScriptTarget.Latest));
  return imports;
}

/** Returns the entries that hold the two ends of an import, in the deepest folder that has both. */
function entriesOf({ from, to }: Import): [string, string] | undefined {
  const source = from.replace(/\.tsx?$/, "").split(sep);
  const target = to.replace(/\.tsx?$/, "").split(sep);
  const depth = source.findIndex((name, at) => name !== target[at]);
  if (depth < 0 || depth === target.length) return undefined;
  return [source.slice(0, depth + 1).join(sep), target.slice(0, depth + 1).join(sep)];
}

function toGraph(imports: readonly Import[], endsOf: (it: Import) => [string, string] | undefined): Graph {
  const graph: Graph = new Map();
  for (const it of imports) {
    const ends = endsOf(it);
    if (ends) graph.set(ends[0], (graph.get(ends[0]) ?? new Map<string, Import>()).set(ends[1], it));
  }
  return graph;
}

/** Reports one cycle for each back edge of a depth-first search. */
function reportCycles(kind: string, graph: Graph): void {
  const finished = new Set<string>();
  const visit = (node: string, ancestors: readonly string[], imports: readonly Import[]): void => {
    const start = ancestors.indexOf(node);
    if (start >= 0) {
      console.log(`These ${kind} form a cycle: ${[...ancestors.slice(start), node].join(" -> ")}`);
      for (const { from, to } of imports.slice(start)) console.log(`  ${from} imports ${to}`);
      process.exitCode = 1;
    } else if (!finished.has(node)) {
      for (const [next, it] of graph.get(node) ?? []) visit(next, [...ancestors, node], [...imports, it]);
      finished.add(node);
    }
  };
  for (const node of graph.keys()) visit(node, [], []);
}

const project = ts.readJsonConfigFile("tsconfig.package.json", (path) => readFileSync(path, "utf8"));
const { fileNames, options } = ts.parseJsonSourceFileConfigFileContent(project, ts.sys, process.cwd());
const sources = [...fileNames, ...ts.sys.readDirectory("console", [".ts", ".tsx"])];
const imports = sources.flatMap((path) => importsOf(relative(".", path), options));
if (imports.length === 0) throw new Error("tsconfig.package.json names no file with an import");
const files = toGraph(imports, ({ from, to }) => [from, to]);
reportCycles("files", files);
reportCycles("entries of a folder", toGraph(imports, entriesOf));
