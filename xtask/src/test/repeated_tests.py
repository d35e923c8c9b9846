"""A pytest plugin that leaves out a release's test if a newer suite has an identical one.

Two tests are identical if their code is the same, and so is the code of every fixture, helper and constant
that they mention, directly or indirectly.
"""

import ast
import functools
import re
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--newer-suite", action="append", default=[], type=Path, help="a folder of newer tests")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    repeated = [item for item in items if is_repeated(item, config.getoption("--newer-suite"))]
    config.hook.pytest_deselected(items=repeated)
    items[:] = [item for item in items if item not in repeated]


def is_repeated(item: pytest.Item, newer_suites: list[Path]) -> bool:
    # The methods of a class may depend on each other, so the class is compared as a whole.
    name = re.split(r"::|\[", item.nodeid)[1]
    if name not in dict(statements_of(item.path)):
        return False
    code = code_of(item.path, name)
    # A test that uses `__file__` reads files of its own release, such as the manual.
    if any("__file__" in statement for statement in code):
        return False
    newer_files = (suite / item.path.name for suite in newer_suites)
    return any(file.exists() and code_of(file, name) == code for file in newer_files)


@functools.cache
def code_of(file: Path, test: str) -> frozenset[str]:
    """Returns the top-level statements on which a test may depend."""
    helpers = (path for path in file.parent.glob("*.py") if not path.name.startswith("test_"))
    statements = [statement for path in (file, *helpers) for statement in statements_of(path)]
    words = {test}
    code: set[str] = set()
    while more := {text for name, text in statements if name is None or name in words} - code:
        code |= more
        # Words in strings count too, because tests pass programs to child processes as text.
        words.update(re.findall(r"\w+", " ".join(more)))
    return frozenset(code)


@functools.cache
def statements_of(file: Path) -> list[tuple[str | None, str]]:
    """Returns each top-level statement with the name that it defines, or `None` if it affects all tests."""
    statements: list[tuple[str | None, str]] = []
    for node in ast.parse(file.read_text()).body:
        text = ast.unparse(node)
        match node:
            case ast.Expr(ast.Constant()):
                pass
            case ast.Import(names) | ast.ImportFrom(_, names):
                for alias in names:
                    name = alias.asname or alias.name.partition(".")[0]
                    statements.append((name, f"{getattr(node, 'module', '')}: {ast.unparse(alias)}"))
            case (
                ast.FunctionDef(name)
                | ast.AsyncFunctionDef(name)
                | ast.ClassDef(name)
                | ast.Assign([ast.Name(name)])
            ) if not name.startswith("pytest") and "autouse" not in text:
                statements.append((name, text))
            case _:
                statements.append((None, text))
    return statements
