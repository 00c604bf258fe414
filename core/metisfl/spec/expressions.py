"""Reads the expressions of `spec.where` and `spec.derived` into trees of known operations. Pure.

Python's parser finds the structure, and nothing is compiled or executed. `metisfl.tables.evaluation` computes a tree.
"""

import ast
import datetime
import difflib
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple, NoReturn

from metisfl.text import listed

MAX_LENGTH = 1000
MAX_DEPTH = 50
_MAX_OPERATIONS = 2000
"""The most operations in an expression. The middle of `a < b < c` is computed twice, so a short expression could
otherwise take very long."""

_QUOTED_CHARACTERS = 40
"""How much of an expression a message quotes on each side of a mistake."""

_ARITHMETIC = {ast.Add: "+", ast.Sub: "-", ast.Mult: "*", ast.Div: "/", ast.Pow: "**"}
_COMPARISONS = {ast.Eq: "==", ast.NotEq: "!=", ast.Lt: "<", ast.LtE: "<=", ast.Gt: ">", ast.GtE: ">="}
_FUNCTIONS = ("abs", "cut", "exp", "log", "max", "min", "missing", "sqrt")
_TRUE = {"1", "t", "true", "y", "yes"}
_FALSE = {"0", "f", "false", "n", "no"}
_ADVICE: Mapping[type, str] = {
    ast.Attribute: "a name with a point must stand in backticks, such as `fu.date`",
    ast.BitAnd: "write 'and' instead of '&'",
    ast.BitOr: "write 'or' instead of '|'",
    ast.BitXor: "write '**' for a power",
    ast.Invert: "write 'not' instead of '~'",
    ast.Is: "write missing(COLUMN) to test for a missing value",
    ast.IsNot: "write 'not missing(COLUMN)' to test for a value",
    ast.Tuple: "a comma only separates arguments and the items after 'in'; decimals have a point",
}
_ALLOWED = (
    f"this is not allowed; expressions have + - * / **, comparisons, in, and, or, not, if-else, {', '.join(_FUNCTIONS)}"
)
_TOKENS = re.compile(r"""'[^'\\]*'|"[^"\\]*"|`[^`]+`|[`#\\]|(?<![\w.])\d+(\.\d*)?(?![eE][-+]?\d)[^\W\d]""")
"""Matches texts, names in backticks, and what is refused before Python's parser sees it."""


type _Values = frozenset[tuple[str, str]]
"""Pairs of a category's name and one of its values."""


class ValueKind(StrEnum):
    """What a part of an expression stands for. A condition also counts as the number 0 or 1."""

    NUMBER = "a number"
    CONDITION = "a condition"
    CATEGORY = "a category"
    DATE = "a date"
    MISSING = "None"


class Type(NamedTuple):
    kind: ValueKind
    values: tuple[str, ...] = ()
    """The possible values, if the kind is CATEGORY."""


class ExpressionError(ValueError):
    """An expression is invalid. The message names the place of the mistake, and quotes the text with a mark there."""

    def __init__(self, text: str, position: int, problem: str) -> None:
        before = text[:position]
        if len(before) > _QUOTED_CHARACTERS:
            before = "…" + before[-_QUOTED_CHARACTERS:]
        after = text[position:]
        if len(after) > _QUOTED_CHARACTERS:
            after = after[:_QUOTED_CHARACTERS] + "…"
        marked = "".join(char if char.isprintable() else " " for char in f"{before}▶{after}")
        super().__init__(f'character {position + 1} of "{marked}": {problem}')


@dataclass(frozen=True, eq=False)
class Node:
    """An operation on the values of `arguments`. Dates are days since 1970, and categories are indices."""

    operation: str
    """The name of an operation of expressions, or a `DatePart`."""

    type: Type
    text: str
    """The expression as it was written. For the operation `column`, it is the column's name."""

    arguments: tuple[Node, ...] = ()
    constants: tuple[float, ...] = ()

    @cached_property
    def size(self) -> int:
        return 1 + sum(argument.size for argument in self.arguments)

    def is_like(self, other: Node) -> bool:
        """Whether both are the same apart from their spelling."""
        return [node._meaning() for node in self.walk()] == [node._meaning() for node in other.walk()]

    def _meaning(self) -> tuple[object, ...]:
        """What `is_like` compares of each node. Constants are compared as text, so that NaN equals NaN."""
        column = self.text if self.operation == "column" else None
        return self.operation, self.type, repr(self.constants), len(self.arguments), column

    def walk(self) -> Iterator[Node]:
        yield self
        for argument in self.arguments:
            yield from argument.walk()

    @property
    def columns(self) -> list[str]:
        return list(dict.fromkeys(node.text for node in self.walk() if node.operation == "column"))


def parse_value(text: str, columns: Mapping[str, Type], values: Sequence[str] | None = None) -> Node:
    """The value of a derived column, which is a category if it has `values`. Raises ExpressionError."""
    parser = _Parser(text, columns)
    if values is not None:
        return parser.category(parser.root, tuple(values))
    return parser.typed(parser.root, ValueKind.NUMBER, ValueKind.CONDITION, ValueKind.DATE)


def parse_criteria(text: str, columns: Mapping[str, Type]) -> list[Node]:
    """The conditions that the outermost `and` joins. Raises ExpressionError."""
    parser = _Parser(text, columns)
    root = parser.root
    parts = root.values if isinstance(root, ast.BoolOp) and isinstance(root.op, ast.And) else [root]
    return list(map(parser.criterion, parts))


def day_of(date: datetime.date) -> int:
    return (date - datetime.date(1970, 1, 1)).days


class _Parser:
    """Turns Python's syntax tree of one expression into nodes. A parameter `at` is the part of that tree to read."""

    def __init__(self, text: str, columns: Mapping[str, Type]) -> None:
        self._text = re.sub(r"\s", " ", text).strip()
        self._columns = columns
        if len(text) > MAX_LENGTH:
            raise ExpressionError(text, MAX_LENGTH, f"an expression may have {MAX_LENGTH} characters")
        for position, character in enumerate(self._text):
            if not character.isprintable():
                raise ExpressionError(self._text, position, "this is an invisible character; remove it")

        self._code = _TOKENS.sub(self._as_python, self._text)
        try:
            self.root = ast.parse(self._code, mode="eval").body
        except SyntaxError as error:
            raise self._syntax_error(error) from None
        except RecursionError, MemoryError:
            raise ExpressionError(self._text, 0, f"an expression may be nested {MAX_DEPTH} levels deep") from None
        self._check_depth()

    def _syntax_error(self, error: SyntaxError) -> ExpressionError:
        """Convert an error of Python's parser to an ExpressionError, with a hint at the likely cause."""
        position = min(error.offset - 1, len(self._text)) if error.offset else len(self._text)
        has_single_equals_sign = re.search(r"(?<![<>=!])=(?!=)", self._code)
        if has_single_equals_sign:
            hint = "write '==' to compare"
        else:
            hint = "a column whose name is not a Python identifier must stand in backticks"
        first_sentence = error.msg.partition(". ")[0]
        return ExpressionError(self._text, position, f"{first_sentence}; {hint}")

    def _check_depth(self) -> None:
        """Raise ExpressionError if the expression is nested more than MAX_DEPTH levels deep."""
        level: list[ast.AST] = [self.root]
        for _ in range(MAX_DEPTH):
            level = [child for node in level for child in ast.iter_child_nodes(node) if isinstance(child, ast.expr)]
        if level:
            self._refuse(level[0], f"an expression may be nested {MAX_DEPTH} levels deep; use a derived column")

    def _as_python(self, match: re.Match[str]) -> str:
        """Replace a name in backticks with an identifier of the same length, so that positions stay the same."""
        token = match[0]
        if token[0] in "'\"":
            # Python would join 'I' 'II' into 'III'.
            if self._text[match.end() :].lstrip().startswith(("'", '"')):
                raise ExpressionError(self._text, match.end(), "a comma is missing between two texts")
            return token
        if len(token) > 2 and token[0] == "`":
            return "_" * len(token)
        problems = {"`": "this backtick is not closed", "#": "comments are not allowed", "\\": "'\\' is not allowed"}
        problem = problems.get(token, "a name that begins with a digit must stand in backticks")
        raise ExpressionError(self._text, match.start(), problem)

    def _span(self, node: ast.AST) -> slice:
        """The characters of the expression that a node covers. Python's parser counts bytes instead."""
        code = self._code.encode()
        offsets = [getattr(node, name) for name in ("col_offset", "end_col_offset")]
        start, stop = (len(code[:offset].decode()) for offset in offsets)
        return slice(start, stop)

    def source(self, node: ast.AST) -> str:
        return self._text[self._span(node)]

    def _refuse(self, node: ast.AST, problem: str) -> NoReturn:
        raise ExpressionError(self._text, self._span(node).start, problem)

    def _node(
        self, at: ast.AST, operation: str, kind: ValueKind | Type, *arguments: Node, constants: Sequence[float] = ()
    ) -> Node:
        """Create the node for `at` with this operation and result type. Refuses it if it has too many operations."""
        result_type = kind if isinstance(kind, Type) else Type(kind)
        node = Node(operation, result_type, self.source(at), arguments, tuple(constants))
        if node.size > _MAX_OPERATIONS:
            self._refuse(at, f"an expression may have {_MAX_OPERATIONS} operations; use a derived column")
        return node

    def typed(self, at: ast.expr, *kinds: ValueKind) -> Node:
        """Read an expression, and refuse it unless it has one of these kinds."""
        node = self._read_any(at)
        kind = node.type.kind
        if kind not in kinds:
            advice = {
                ValueKind.CATEGORY: "; compare it with one of its values, or give the derived column `values`",
                ValueKind.DATE: "; subtract another date to get a number of days",
            }
            self._refuse(at, f"{self.source(at)} is {kind}, and {kinds[0]} is needed{advice.get(kind, '')}")
        return node

    def _number(self, at: ast.expr) -> Node:
        return self.typed(at, ValueKind.NUMBER, ValueKind.CONDITION)

    def _condition(self, at: ast.expr) -> Node:
        """Read an expression as a condition. It must use a column, and may be a number whose values are 0 and 1."""
        node = self.typed(at, ValueKind.CONDITION, ValueKind.NUMBER)
        if not node.columns:
            self._refuse(at, "a condition must read a column; to test for several values, write COLUMN in (1, 2)")
        if node.type.kind is ValueKind.CONDITION:
            return node
        return self._node(at, "truth", ValueKind.CONDITION, node)

    def criterion(self, at: ast.expr) -> Node:
        """Read one criterion of `where`. The extra node keeps its text as written, even if it is a single column."""
        return self._node(at, "same", ValueKind.CONDITION, self._condition(at))

    def category(self, at: ast.expr, values: tuple[str, ...], ruled_out: _Values = frozenset()) -> Node:
        """Read an expression whose results are among `values`. `ruled_out`: the values of categories that the
        conditions around it exclude."""
        result_type = Type(ValueKind.CATEGORY, values)
        match at:
            case ast.IfExp(test, body, orelse):
                condition = self._condition(test)
                if_true = self.category(body, values, ruled_out | _ruled_out(condition, holds=True))
                if_false = self.category(orelse, values, ruled_out | _ruled_out(condition, holds=False))
                return self._node(at, "if", result_type, condition, if_true, if_false)
            case ast.Constant(value) if value is not None:
                return self._node(at, "constant", result_type, constants=[self._constant(at, result_type)])
            case ast.Call(ast.Name("cut"), arguments, []):
                return self._cut(at, arguments, result_type)

        # Any other expression must be a category, a missing value, or a condition that chooses between two values.
        node = self._read_any(at)
        if node.type.kind is ValueKind.CATEGORY:
            possible = [label for label in node.type.values if (node.text, label) not in ruled_out]
            undeclared = [label for label in possible if label not in values]
            if undeclared:
                self._refuse(at, f"it can be {undeclared[0]!r}, which is not among the values of the derived column")
            return self._recoded(at, node, values)

        is_condition = node.type.kind is ValueKind.CONDITION
        names_false_and_true = is_condition and len(values) == 2
        if node.type.kind is not ValueKind.MISSING and not names_false_and_true:
            self._refuse(at, "a column with values needs cut(), its values in if-else, or a condition and two values")
        if is_condition and values[0].lower() in _TRUE and values[1].lower() in _FALSE:
            self._refuse(at, f"the first of the values is for false, so {values[0]!r} must be the second; swap them")
        return self._node(at, "same", result_type, node)

    def _cut(self, at: ast.expr, arguments: Sequence[ast.expr], category: Type) -> Node:
        """Convert `cut(value, limits…)` to a node. Its limits must make one group for each value of `category`."""
        cuts = [self._constant(limit, Type(ValueKind.NUMBER)) for limit in arguments[1:]]
        if not cuts or any(low >= high for low, high in pairwise(cuts)):
            self._refuse(at, "cut takes a numeric value and ascending limits, such as cut(size, 20, 50)")
        groups = len(cuts) + 1
        if groups != len(category.values):
            self._refuse(at, f"these limits make {groups} groups, and there are {len(category.values)} values")
        return self._node(at, "cut", category, self._number(arguments[0]), constants=cuts)

    def _recoded(self, at: ast.expr, node: Node, values: tuple[str, ...]) -> Node:
        """Convert a category to one with other `values`. A value that is not among them gets an index past the end."""
        indices = [values.index(label) if label in values else len(values) for label in node.type.values]
        return self._node(at, "recode", Type(ValueKind.CATEGORY, values), node, constants=indices)

    def _read_any(self, at: ast.expr) -> Node:
        """Convert any part of the syntax tree to a node. Raises ExpressionError for a construct that is not allowed."""
        match at:
            case ast.Name():
                return self._column(at)
            case ast.Constant(None):
                return self._node(at, "constant", ValueKind.MISSING, constants=[math.nan])
            case ast.Constant(str()):
                self._refuse(at, "a text must be compared with a category or a date, or be among the column's `values`")
            case ast.Constant():
                return self._node(
                    at, "constant", ValueKind.NUMBER, constants=[self._constant(at, Type(ValueKind.NUMBER))]
                )
            case ast.UnaryOp(ast.USub() | ast.UAdd() as sign, operand):
                name = "negative" if isinstance(sign, ast.USub) else "same"
                return self._node(at, name, ValueKind.NUMBER, self._number(operand))
            case ast.UnaryOp(ast.Not(), operand):
                return self._node(at, "not", ValueKind.CONDITION, self._condition(operand))
            case ast.BoolOp(operator, parts):
                name = "and" if isinstance(operator, ast.And) else "or"
                return self._node(at, name, ValueKind.CONDITION, *map(self._condition, parts))
            case ast.BinOp(left, operator, right) if type(operator) in _ARITHMETIC:
                return self._arithmetic(at, _ARITHMETIC[type(operator)], left, right)
            case ast.Compare(left, operators, others):
                pairs = zip(operators, pairwise([left, *others]), strict=True)
                links = [self._comparison(at, operator, *pair) for operator, pair in pairs]
                return links[0] if len(links) == 1 else self._node(at, "and", ValueKind.CONDITION, *links)
            case ast.IfExp(test, body, orelse):
                kind, branches = self._read_alike([body, orelse])
                return self._node(at, "if", kind, self._condition(test), *branches)
            case ast.Call(ast.Name(name), arguments, []):
                return self._call(at, name, arguments)
        construct = type(getattr(at, "op", at))
        raise ExpressionError(self._text, self._span(at).start, _ADVICE.get(construct, _ALLOWED))

    def _column(self, at: ast.expr) -> Node:
        name = self.source(at).removeprefix("`").removesuffix("`")
        if name not in self._columns:
            self._refuse(at, f"there is no column {name!r}; {self._advice_on_column(name)}")
        return Node("column", self._columns[name], name)

    def _advice_on_column(self, name: str) -> str:
        folded = {column.casefold(): column for column in self._columns}
        matches = difflib.get_close_matches(name.casefold(), folded, n=1)
        if not matches:
            return "declare it in table.columns or earlier in derived, or put a category's value in quotes"
        meant = folded[matches[0]]
        spelling = meant if meant.isidentifier() else f"`{meant}`"
        return f"did you mean {spelling}?"

    def _constant(self, at: ast.expr, like: Type) -> float:
        """Read a literal as a value of the type `like`, and return the number that stands for it.

        That is the index of a category's value, the day of a date, or the number itself.
        """
        is_negated = isinstance(at, ast.UnaryOp) and isinstance(at.op, ast.USub)
        literal = at.operand if isinstance(at, ast.UnaryOp) and is_negated else at
        if not isinstance(literal, ast.Constant):
            self._refuse(at, "a constant is needed here")
        value = literal.value
        if value is None:
            self._refuse(at, "write missing(COLUMN) to test for a missing value")

        quoted_text = value if isinstance(value, str) and not is_negated else None
        if like.kind is ValueKind.CATEGORY:
            text = self.source(at) if quoted_text is None else quoted_text
            if text not in like.values:
                self._refuse(at, f"{text!r} is none of the values {listed(map(repr, like.values), 10)}")
            return like.values.index(text)
        if like.kind is ValueKind.DATE:
            try:
                return day_of(datetime.date.fromisoformat(quoted_text or ""))
            except ValueError:
                self._refuse(at, "a date is needed, in quotes, such as '2020-12-31'")
        if not isinstance(value, int | float) or not abs(value) < 1e300:
            self._refuse(at, "a finite number is needed, without quotes")
        return -float(value) if is_negated else float(value)

    def _read_alike(self, parts: Sequence[ast.expr]) -> tuple[ValueKind, list[Node]]:
        """Read parts that must all be numbers, or all be dates. Among dates, a text is a date.

        Returns their common kind, and a node for each part.
        """
        allowed = (ValueKind.NUMBER, ValueKind.CONDITION, ValueKind.DATE, ValueKind.MISSING)
        nodes = {part: self.typed(part, *allowed) for part in parts if not _is_text(part)}
        kinds = {node.type.kind for node in nodes.values()} - {ValueKind.MISSING}
        if ValueKind.DATE in kinds:
            for part in parts:
                if part not in nodes or nodes[part].type.kind not in (ValueKind.DATE, ValueKind.MISSING):
                    nodes[part] = self._literal(part, Type(ValueKind.DATE))
            return ValueKind.DATE, [nodes[part] for part in parts]

        number_nodes = [nodes.get(part) or self._read_any(part) for part in parts]
        kind = ValueKind.CONDITION if kinds == {ValueKind.CONDITION} else ValueKind.NUMBER
        return kind, number_nodes

    def _literal(self, at: ast.expr, like: Type) -> Node:
        """Convert a literal to a constant node of the type `like`."""
        if like.kind is ValueKind.DATE and not _is_text(at):
            self._refuse(at, "a date is needed: a column of type Date, or a text such as '2020-12-31'")
        return self._node(at, "constant", like, constants=[self._constant(at, like)])

    def _arithmetic(self, at: ast.expr, operation: str, left: ast.expr, right: ast.expr) -> Node:
        """Convert a binary operation to a node. Only `+` and `-` accept dates."""
        if operation not in ("+", "-"):
            return self._node(at, operation, ValueKind.NUMBER, self._number(left), self._number(right))

        first = self._summand(left)
        second = self._summand(right)
        # With a subtracted date counted as -1, a total of 0 is a number, and a total of 1 is a date.
        date_balance = int(first.type.kind is ValueKind.DATE)
        if second.type.kind is ValueKind.DATE:
            date_balance += 1 if operation == "+" else -1
        if date_balance not in (0, 1):
            self._refuse(at, "a date can be subtracted from a date, or be moved by a number of days")
        return self._node(at, operation, ValueKind.DATE if date_balance else ValueKind.NUMBER, first, second)

    def _summand(self, at: ast.expr) -> Node:
        """Read one side of `+` or `-`, where a quoted text is a date."""
        if _is_text(at):
            return self._literal(at, Type(ValueKind.DATE))
        return self.typed(at, ValueKind.NUMBER, ValueKind.CONDITION, ValueKind.DATE)

    def _membership(self, at: ast.expr, left: ast.expr, right: ast.expr) -> Node:
        """Convert `left in right` to a node. `right` is one constant or several, of the same type as `left`."""
        node = self._read_any(left)
        items = right.elts if isinstance(right, ast.Tuple | ast.List | ast.Set) else [right]
        constants = [self._constant(item, node.type) for item in items]
        return self._node(at, "in", ValueKind.CONDITION, node, constants=constants)

    def _comparison(self, at: ast.expr, operator: ast.cmpop, left: ast.expr, right: ast.expr) -> Node:
        """Convert one comparison to a node. A constant is read in the type of the column with which it is compared."""
        if isinstance(operator, ast.In):
            return self._membership(at, left, right)
        if isinstance(operator, ast.NotIn):
            return self._node(at, "not", ValueKind.CONDITION, self._membership(at, left, right))
        operation = _COMPARISONS.get(type(operator))
        if operation is None:
            self._refuse(at, _ADVICE[type(operator)])

        nodes = {operand: self._read_any(operand) for operand in (left, right) if not _is_text(operand)}
        # The type of a column decides what a constant means.
        deciding_types = (
            node.type for node in nodes.values() if node.type.kind in (ValueKind.CATEGORY, ValueKind.DATE)
        )
        column_type = next(deciding_types, None)
        if column_type is not None and column_type.kind is ValueKind.CATEGORY and operation not in ("==", "!="):
            self._refuse(at, "the values of a category have no order; write COLUMN in ('a', 'b')")

        # Convert both sides to that type.
        sides = []
        for operand in (left, right):
            side = nodes.get(operand)
            if (
                side is None
                or side.type.kind is ValueKind.MISSING
                or (column_type is not None and side.type.kind != column_type.kind)
            ):
                side = self._literal(operand, column_type or Type(ValueKind.NUMBER))
            elif column_type is not None and side.type != column_type:
                side = self._recoded(operand, side, column_type.values)
            sides.append(side)
        return self._node(at, operation, ValueKind.CONDITION, *sides)

    def _call(self, at: ast.expr, name: str, arguments: Sequence[ast.expr]) -> Node:
        """Check the name and the arguments of a function call, and convert it to a node."""
        if name not in _FUNCTIONS:
            self._refuse(at, f"there is no such function; there are {', '.join(_FUNCTIONS)}")
        if name == "cut":
            self._refuse(at, "cut makes a category, so it must be the value of a derived column that has `values`")

        if name in ("min", "max"):
            if len(arguments) < 2:
                self._refuse(at, f"{name} takes two or more values of one row; no function looks at other rows")
            kind, nodes = self._read_alike(arguments)
            constants = [argument for argument, node in zip(arguments, nodes, strict=True) if not node.columns]
            if len(constants) > 1:
                self._refuse(constants[1], f"{name} takes one constant; write numbers without commas, as in 1000.5")
            return self._node(at, name, kind, *nodes)

        if len(arguments) != 1:
            self._refuse(at, f"{name} takes one argument")
        if name == "missing":
            return self._node(at, name, ValueKind.CONDITION, self._read_any(arguments[0]))
        return self._node(at, name, ValueKind.NUMBER, self._number(arguments[0]))


def _ruled_out(condition: Node, *, holds: bool) -> _Values:
    """Return the category values that a row cannot have if the condition's result is `holds`."""
    operation = condition.operation
    arguments = condition.arguments
    if operation == "not":
        return _ruled_out(arguments[0], holds=not holds)
    if operation in ("and", "or"):
        first, *others = (_ruled_out(part, holds=holds) for part in arguments)
        # If `and` is true or `or` is false, so is every part. Otherwise, only what all parts rule out is certain.
        is_known_of_each_part = holds == (operation == "and")
        return first.union(*others) if is_known_of_each_part else first.intersection(*others)

    # Only a comparison of one column with constants rules out values.
    columns = [part for part in arguments if part.operation != "constant"]
    if operation not in ("==", "!=", "in") or [part.operation for part in columns] != ["column"]:
        return frozenset()
    (column,) = columns
    named_indices = {index for part in condition.walk() for index in part.constants}
    # The row has one of the named values if `==` or `in` holds, or if `!=` does not. That rules out all other values.
    # Otherwise, the named values are ruled out.
    has_named_value = holds == (operation != "!=")
    excluded = [value for index, value in enumerate(column.type.values) if (index in named_indices) != has_named_value]
    return frozenset((column.text, value) for value in excluded)


def _is_text(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and isinstance(node.value, str)
