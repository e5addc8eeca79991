"""Prints the reference of the Python library as Markdown. It fails if a class or function has no docstring."""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

LIBRARY = Path(__file__).parents[2] / "sdk/python/writ"
INTERNAL = ("result", "self.result")  # how a refusal is sent to the node
Function = ast.FunctionDef | ast.AsyncFunctionDef
undocumented: list[str] = []


def statements(module: str) -> list[ast.stmt]:
    return ast.parse((LIBRARY / f"{module}.py").read_text()).body


def find(module: str, name: str) -> ast.stmt:
    """Returns the statement that defines a name, following imports."""
    for node in statements(module):
        if isinstance(node, ast.ImportFrom) and node.level and name in (alias.name for alias in node.names):
            return find(node.module or "", name)
        if getattr(node, "name", "") == name or name in assigned(node):
            return node
    raise LookupError(f"{module} does not define {name}")


def assigned(node: ast.stmt) -> list[str]:
    """Returns the names that a statement assigns."""
    targets = [node.target] if isinstance(node, ast.AnnAssign) else getattr(node, "targets", [])
    return [ast.unparse(name) for target in targets for name in getattr(target, "elts", [target])]


def docstring(name: str, node: ast.ClassDef | Function) -> str:
    text = ast.get_docstring(node) or ""
    if not text:
        undocumented.append(name)
    return text


def signature(node: Function, name: str) -> str:
    arguments = re.sub(r"^self(: \w+\[.*?\])?(, )?", "", ast.unparse(node.args))
    result = f" -> {ast.unparse(node.returns).strip(chr(39))}" if node.returns and node.name != "__init__" else ""
    if node.type_params:
        name += f"[{', '.join(map(ast.unparse, node.type_params))}]"
    if len(name + arguments + result) > 84:
        arguments = "\n    " + re.sub(r", (?=\*|\w+:)", ",\n    ", arguments) + ",\n"
    prefix = "async " if isinstance(node, ast.AsyncFunctionDef) else ""
    return f"```python\n{prefix}{name}({arguments.replace('=', ' = ')}){result}\n```"


def attributes(body: list[ast.stmt], prefix: str = "") -> Iterator[str]:
    """Yields a list item for each public attribute. A string after an assignment documents it."""
    for node, following in zip(body, [*body[1:], None]):
        note = following.value if isinstance(following, ast.Expr) else None
        text = ": " + " ".join(note.value.split()) if isinstance(note, ast.Constant) else ""
        for name in assigned(node):
            if re.fullmatch(re.escape(prefix) + r"[a-zA-Z]\w*", name) and name not in INTERNAL:
                declared = f": {ast.unparse(node.annotation)}" if isinstance(node, ast.AnnAssign) else ""
                yield f"- `{name.removeprefix(prefix)}{declared}`{text}"
        if isinstance(node, ast.FunctionDef) and node.name == "__init__":
            yield from attributes(node.body, "self.")
        elif isinstance(node, ast.FunctionDef) and node.returns and is_property(node) and node.name[0] != "_":
            yield f"- `{node.name}: {ast.unparse(node.returns)}`: {' '.join(docstring(node.name, node).split())}"


def is_property(node: Function) -> bool:
    return "property" in map(ast.unparse, node.decorator_list)


def describe_class(node: ast.ClassDef) -> Iterator[str]:
    methods = [item for item in node.body if isinstance(item, (ast.FunctionDef, ast.AsyncFunctionDef))]
    overloads = [method for method in methods if "typing.overload" in map(ast.unparse, method.decorator_list)]
    methods = [method for method in methods if method not in overloads]
    for method in methods:
        if method.name == "__init__" and not (ast.get_docstring(method) or "").startswith("Only the library"):
            yield signature(method, node.name)
    yield docstring(node.name, node)
    if items := "\n".join(attributes(node.body)):
        yield f"Attributes:\n\n{items}"
    for method in methods:
        if not method.name.startswith("_") and not is_property(method):
            name = f"{node.name}.{method.name}"
            forms = [form for form in overloads if form.name == method.name] or [method]
            shown = "\n".join(signature(form, method.name) for form in forms).replace("```\n```python\n", "")
            yield from (f"#### {name}", shown, docstring(name, method))


def describe(module: str, title: str) -> Iterator[str]:
    yield f"## Module {title}"
    exports = find(module, "__all__")
    assert isinstance(exports, ast.Assign)
    for name in ast.literal_eval(exports.value):
        yield f"### {name}"
        node = find(module, name)
        if isinstance(node, ast.ClassDef):
            yield from describe_class(node)
        elif isinstance(node, ast.FunctionDef):
            yield from (signature(node, name), docstring(name, node))
        else:
            yield f"```python\n{ast.unparse(node)}\n```"


print("\n\n".join(filter(None, [*describe("__init__", "writ"), *describe("testing", "writ.testing")])))
if undocumented:
    sys.exit(f"write a docstring for {', '.join(undocumented)}")
