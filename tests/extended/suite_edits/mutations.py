"""Random edits of a Python project. Each is a file and its new text, or none to delete it."""

import ast
import re

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)

# The file of the test that runs, and the file whose first test has run last. No state passes from one file to another.
FILE = "__import__('os').getenv('PYTEST_CURRENT_TEST', '').partition('::')[0]"
BEGUN = "vars(__import__('sys')).get('begun')"


def is_test(path):
    return path.name.startswith("test_")


def decorated(node, pattern):
    return any(re.search(pattern, ast.unparse(it)) for it in node.decorator_list)


def statements(function):
    """Returns the statements that have lines of their own, except for the docstring."""
    body = function.body[bool(ast.get_docstring(function)) :]
    return [it for it in body if it.col_offset == function.col_offset + 4]


def first_line(node):
    return min(it.lineno for it in [node, *getattr(node, "decorator_list", ())])


def before(path, node, text):
    lines = path.read_bytes().splitlines(True)
    lines.insert(first_line(node) - 1, f"{' ' * node.col_offset}{text}\n".encode())
    return path, b"".join(lines)


def replaced(path, node, text):
    lines = path.read_bytes().splitlines(True)
    start = first_line(node) - 1
    head, tail = lines[start][: node.col_offset], lines[node.end_lineno - 1][node.end_col_offset :]
    lines[start : node.end_lineno] = [head + text.encode() + tail]
    return path, b"".join(lines)


class Mutations:
    """Its methods raise `IndexError` if the project has no place for their edit."""

    KINDS = "body harmless constant decorator imports memoised fixture data new_test deleted_test".split()
    KINDS += ["stumbles", "relies", "chained"]

    def __init__(self, root, directories, random):
        self.random, self.trees = random, {}
        self.directories = [root / it for it in directories]

    def files(self, pattern):
        found = {it for place in self.directories for it in place.rglob(pattern) if it.is_file()}
        return sorted(it for it in found if "__pycache__" not in it.parts)

    def draw(self, kinds, accepts=lambda path, node: True):
        found = []
        for path in self.files("*.py"):
            if (text := path.read_bytes()) not in self.trees:
                self.trees[text] = list(ast.walk(ast.parse(text)))
            found += [(path, it) for it in self.trees[text] if isinstance(it, kinds) and accepts(path, it)]
        return self.random.choice(found)

    def function(self, accepts=lambda path, node: not is_test(path)):
        return self.draw(FUNCTIONS, lambda path, node: accepts(path, node) and statements(node))

    def spoil(self, path, function):
        statement = self.random.choice(statements(function))
        text = self.random.choice(["raise KeyError", "return", "pass", "if False: yield"])
        return self.random.choice([before, replaced])(path, statement, text)

    def tests_in(self, path):
        found = (it for it in ast.walk(ast.parse(path.read_bytes())) if isinstance(it, FUNCTIONS))
        return sorted((it for it in found if it.name.startswith("test") and statements(it)), key=first_line)

    def shared_states(self):
        """Yields the edits with which the first test of each file leaves a state to the others."""
        for path in self.files("test_*.py"):
            for test in self.tests_in(path)[:1]:
                yield before(path, statements(test)[0], f"__import__('sys').begun = {FILE}")

    def broken_functions(self):
        """Yields an edit for each function outside of the tests."""
        for path in [it for it in self.files("*.py") if not is_test(it)]:
            for node in ast.walk(ast.parse(path.read_bytes())):
                if isinstance(node, FUNCTIONS) and statements(node):
                    yield before(path, statements(node)[0], "raise KeyError")

    def stumbles(self):
        path, function = self.function()
        return before(path, statements(function)[0], f"assert {BEGUN} != {FILE}")

    def relies(self):
        path, function = self.function()
        return before(path, statements(function)[0], f"assert {FILE} in ('', {BEGUN})")

    def chained(self):
        path = self.random.choice(self.files("test_*.py"))
        test = self.random.choice(self.tests_in(path)[1:])
        return before(path, statements(test)[0], f"assert {BEGUN} {self.random.choice(['==', '!='])} {FILE}")

    def body(self):
        return self.spoil(*self.function())

    def harmless(self):
        path, function = self.function()
        return before(path, statements(function)[0], f"({self.random.randrange(10**9)}).real")

    def constant(self):
        path, node = self.draw(ast.Constant, lambda _, it: type(it.value) in (int, str, bool))
        value = node.value
        return replaced(path, node, repr(not value if type(value) is bool else value + type(value)(1)))

    def decorator(self):
        path, node = self.draw(FUNCTIONS, lambda _, it: it.decorator_list)
        return replaced(path, self.random.choice(node.decorator_list), "(lambda it: it)")

    def imports(self):
        path, node = self.draw((ast.Import, ast.ImportFrom))
        return replaced(path, node, self.random.choice(["pass", f"{ast.unparse(node)}; import colorsys"]))

    def memoised(self):
        try:
            if self.random.random() < 0.6:
                return self.spoil(*self.function(lambda _, it: decorated(it, "cache|memo")))
        except IndexError:
            pass
        return before(*self.function(), "@__import__('functools').lru_cache")

    def fixture(self):
        return self.spoil(*self.function(lambda _, it: decorated(it, "fixture") or it.name.lower() == "setup"))

    def data(self):
        path = self.random.choice([it for it in self.files("*") if it.suffix != ".py" and it.stat().st_size])
        return path, self.random.choice([None, path.read_bytes()[::-1], path.read_bytes() + b"\n"])

    def new_test(self):
        path, name = self.random.choice(self.files("test_*.py")), f"test_new_{self.random.randrange(10**9)}"
        text = f"\ndef {name}():\n    assert {self.random.randrange(2)}\n".encode()
        return self.random.choice([(path, path.read_bytes() + text), (path.with_name(f"{name}.py"), text)])

    def deleted_test(self):
        path, node = self.function(lambda path, it: is_test(path) and it.name.startswith("test"))
        return (path, None) if self.random.random() < 0.2 else replaced(path, node, "pass")
