// Prints the reference of the TypeScript library as Markdown. It fails if an export or a method has no comment.
// The argument is the path of tsc, beside which it finds the compiler's parser.
import { readFileSync, realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import process from "node:process";

const [, script, tsc] = process.argv;
const require = createRequire(realpathSync(tsc)), ts = require("typescript/ast"), api = new (require("typescript/sync").API)();
const undocumented = [];

/** Returns the declarations that a module exports, following re-exports. */
function exportsOf(module) {
  const path = join(dirname(script), "../../sdk/typescript/src", module.replace(/js$/, "ts"));
  return api.createSourceFile(path, readFileSync(path, "utf8")).sourceFile.statements.flatMap((node) => {
    if (!ts.isExportDeclaration(node)) return has(node, "Export") ? [node] : [];
    const names = node.exportClause && node.exportClause.elements.map(nameOf);
    const found = node.moduleSpecifier ? exportsOf(node.moduleSpecifier.text) : [];
    return found.filter((one) => !names || names.includes(nameOf(one))).map((one) => Object.assign(one, { typeOnly: node.isTypeOnly }));
  });
}

const has = (node, modifier) => (node.modifierFlags & ts.ModifierFlags[modifier]) !== 0;
const declared = (node) => (ts.isVariableStatement(node) ? node.declarationList.declarations[0] : node);
const nameOf = (node) => (declared(node).name ? declared(node).name.getText() : "constructor");
const comment = (node) => (node.jsDoc?.length ? ts.getTextOfJSDocComment(node.jsDoc.at(-1).comment) : "").replace(/</g, "&lt;");
const isPublic = (node) => !has(node, "NonPublicAccessibilityModifier") && !/^Only the library/.test(comment(node)) && /^\w/.test(nameOf(node));
const text = (node) => node.getText().replace(/\s+/g, " ").replace(/\bT\.|^(private |readonly )+/g, "");
const code = (lines) => "```ts\n" + lines + "\n```";

function requiredComment(name, node) {
  if (!comment(node)) undocumented.push(name);
  return comment(node);
}

function signature(name, { typeParameters, parameters, type }) {
  const head = name + (typeParameters ? `<${typeParameters.map(nameOf).join(", ")}>` : ""), result = type ? `: ${text(type)}` : "";
  const line = `${head}(${parameters.map(text).join(", ")})${result}`;
  return line.length <= 86 ? line : `${head}(\n${parameters.map((p) => `  ${text(p)},\n`).join("")})${result}`;
}

function property(node) {
  const type = node.type ? `${node.postfixToken ? "?" : ""}: ${text(node.type)}`.replace(/^(\?.*) \| undefined$/, "$1") : "";
  return `- \`${nameOf(node)}${type}\`${comment(node) && ": "}${comment(node).replace(/\s+/g, " ")}`;
}

function* describeType(name, node) {
  const members = node.members.filter(isPublic), constructor = members.find(ts.isConstructorDeclaration);
  const methods = members.filter((member) => ts.isMethodDeclaration(member) || ts.isMethodSignatureDeclaration(member));
  yield requiredComment(name, node);
  for (const { types } of node.heritageClauses || []) yield `It extends \`${types.map(text).join("`, `")}\`.`;
  if (constructor && !node.typeOnly) yield* [code(signature(`new ${name}`, constructor)), comment(constructor)];
  yield members.filter((member) => member !== constructor && !methods.includes(member)).map(property).join("\n");
  for (const method of new Set(methods.map(nameOf))) {
    const forms = methods.filter((other) => nameOf(other) === method);
    if (forms.length > 1 && forms[forms.length - 1].body) forms.pop(); // the implementation of overloads
    yield `#### ${name}.${method}`;
    yield code(forms.map((form) => signature(has(form, "Static") ? `${name}.${method}` : method, form)).join("\n"));
    yield requiredComment(`${name}.${method}`, forms[0]);
  }
}

function* describe(node) {
  const name = nameOf(node), value = declared(node).initializer || node;
  yield `### ${name}`;
  if (node.members) return yield* describeType(name, node);
  yield code(value.parameters ? signature(name, value) : node.getText().replace("export ", ""));
  yield requiredComment(name, node);
}

const all = exportsOf("index.js").sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1));
const isType = (node) => ts.isInterfaceDeclaration(node) || ts.isTypeAliasDeclaration(node);
const sections = {
  "Classes": all.filter(ts.isClassDeclaration),
  "Functions and constants": all.filter((node) => !ts.isClassDeclaration(node) && !isType(node)),
  "Options and other types": all.filter(isType),
};
const parts = Object.entries(sections).flatMap(([title, nodes]) => [`## ${title}`, ...nodes.flatMap((node) => [...describe(node)])]);
console.log(parts.filter(Boolean).join("\n\n"));
api.close();
if (undocumented.length > 0) {
  console.error(`write a comment for ${undocumented.join(", ")}`);
  process.exitCode = 1;
}
