"""Reads the expressions of `spec.where` and `spec.derived` into trees of known operations. Pure.

Python's parser finds the structure, and nothing is compiled or executed. `metisfl.tables.evaluation` computes a tree.
"""

from __future__ import annotations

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
from typing import NamedTuple, NoReturn, TypeAlias

from metisfl.text import listed

MAX_LENGTH = 1000
MAX_DEPTH = 50
_MAX_OPERATIONS = 2000
"""The middle of `a < b < c` is computed twice, so a short expression could otherwise take very long."""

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
"""Texts and names in backticks, and then what is refused before Python's parser sees it."""


_Values: TypeAlias = frozenset[tuple[str, str]]
"""Pairs of a category's name and one of its values."""


class Kind(StrEnum):
    """What a part of an expression stands for. A condition also counts as the number 0 or 1."""

    NUMBER = "a number"
    CONDITION = "a condition"
    CATEGORY = "a category"
    DATE = "a date"
    MISSING = "None"


class Type(NamedTuple):
    kind: Kind
    values: tuple[str, ...] = ()
    """Of a category."""


class ExpressionError(ValueError):
    """The message names the place of the mistake, and quotes the expression with a mark there."""

    def __init__(self, text: str, position: int, problem: str) -> None:
        before, after = text[:position], text[position:]
        before, after = "…" * (len(before) > 40) + before[-40:], after[:40] + "…" * (len(after) > 40)
        marked = "".join(each if each.isprintable() else " " for each in f"{before}▶{after}")
        super().__init__(f'character {position + 1} of "{marked}": {problem}')


@dataclass(frozen=True, eq=False)
class Node:
    """An operation on the values of `arguments`. Dates are days since 1970, and categories are indices."""

    operation: str
    type: Type
    text: str
    """As it was written. For the operation `column`: the column's name."""

    arguments: tuple[Node, ...] = ()
    constants: tuple[float, ...] = ()

    @cached_property
    def size(self) -> int:
        return 1 + sum(each.size for each in self.arguments)

    def is_like(self, other: Node) -> bool:
        """Whether both are the same apart from their spelling."""
        own, theirs = (
            [
                (n.operation, n.type, repr(n.constants), len(n.arguments), n.operation == "column" and n.text)
                for n in each.walk()
            ]
            for each in (self, other)
        )
        return own == theirs

    def walk(self) -> Iterator[Node]:
        yield self
        for each in self.arguments:
            yield from each.walk()

    @property
    def columns(self) -> list[str]:
        return list(dict.fromkeys(each.text for each in self.walk() if each.operation == "column"))


def parse_value(text: str, columns: Mapping[str, Type], values: Sequence[str] | None = None) -> Node:
    """The value of a derived column, which is a category if it has `values`. Raises ExpressionError."""
    parser = _Parser(text, columns)
    if values is not None:
        return parser.category(parser.root, tuple(values))
    return parser.typed(parser.root, Kind.NUMBER, Kind.CONDITION, Kind.DATE)


def parse_criteria(text: str, columns: Mapping[str, Type]) -> list[Node]:
    """The conditions that the outermost `and` joins. Raises ExpressionError."""
    parser = _Parser(text, columns)
    root = parser.root
    parts = root.values if isinstance(root, ast.BoolOp) and isinstance(root.op, ast.And) else [root]
    return list(map(parser.criterion, parts))


def day_of(date: datetime.date) -> int:
    return (date - datetime.date(1970, 1, 1)).days


class _Parser:
    def __init__(self, text: str, columns: Mapping[str, Type]) -> None:
        self._text, self._columns = re.sub(r"\s", " ", text).strip(), columns
        if len(text) > MAX_LENGTH:
            raise ExpressionError(text, MAX_LENGTH, f"an expression may have {MAX_LENGTH} characters")
        if (at := next((at for at, each in enumerate(self._text) if not each.isprintable()), None)) is not None:
            raise ExpressionError(self._text, at, "this is an invisible character; remove it")
        self._code = _TOKENS.sub(self._as_python, self._text)
        try:
            self.root = ast.parse(self._code, mode="eval").body
        except SyntaxError as error:
            at = min(error.offset - 1, len(self._text)) if error.offset else len(self._text)
            hint = "write '==' to compare" if re.search(r"(?<![<>=!])=(?!=)", self._code) else ""
            hint = hint or "a column whose name is not a Python identifier must stand in backticks"
            raise ExpressionError(self._text, at, f"{error.msg.partition('. ')[0]}; {hint}") from None
        except (RecursionError, MemoryError):
            raise ExpressionError(self._text, 0, f"an expression may be nested {MAX_DEPTH} levels deep") from None
        level: list[ast.AST] = [self.root]
        for _ in range(MAX_DEPTH):
            level = [child for each in level for child in ast.iter_child_nodes(each) if isinstance(child, ast.expr)]
        if level:
            self._refuse(level[0], f"an expression may be nested {MAX_DEPTH} levels deep; use a derived column")

    def _as_python(self, match: re.Match[str]) -> str:
        """A name in backticks becomes an identifier of the same length, so that places stay the same."""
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
        """Python's parser counts bytes."""
        offsets = (getattr(node, name) for name in ("col_offset", "end_col_offset"))
        return slice(*(len(self._code.encode()[:each].decode()) for each in offsets))

    def source(self, node: ast.AST) -> str:
        return self._text[self._span(node)]

    def _refuse(self, node: ast.AST, problem: str) -> NoReturn:
        raise ExpressionError(self._text, self._span(node).start, problem)

    def _node(
        self, at: ast.AST, operation: str, kind: Kind | Type, *arguments: Node, constants: Sequence[float] = ()
    ) -> Node:
        found = kind if isinstance(kind, Type) else Type(kind)
        node = Node(operation, found, self.source(at), arguments, tuple(constants))
        if node.size > _MAX_OPERATIONS:
            self._refuse(at, f"an expression may have {_MAX_OPERATIONS} operations; use a derived column")
        return node

    def typed(self, at: ast.expr, *kinds: Kind) -> Node:
        node = self._any(at)
        if (kind := node.type.kind) not in kinds:
            advice = {
                Kind.CATEGORY: "; compare it with one of its values, or give the derived column `values`",
                Kind.DATE: "; subtract another date to get a number of days",
            }
            self._refuse(at, f"{self.source(at)} is {kind}, and {kinds[0]} is needed{advice.get(kind, '')}")
        return node

    def _number(self, at: ast.expr) -> Node:
        return self.typed(at, Kind.NUMBER, Kind.CONDITION)

    def _condition(self, at: ast.expr) -> Node:
        node = self.typed(at, Kind.CONDITION, Kind.NUMBER)
        if not node.columns:
            self._refuse(at, "a condition must read a column; to test for several values, write COLUMN in (1, 2)")
        return node if node.type.kind is Kind.CONDITION else self._node(at, "truth", Kind.CONDITION, node)

    def criterion(self, at: ast.expr) -> Node:
        return self._node(at, "same", Kind.CONDITION, self._condition(at))

    def category(self, at: ast.expr, values: tuple[str, ...], ruled_out: _Values = frozenset()) -> Node:
        """An expression whose results are among `values`. `ruled_out`: by the conditions that lead to it."""
        own = Type(Kind.CATEGORY, values)
        match at:
            case ast.IfExp(test, body, orelse):
                condition = self._condition(test)
                first = self.category(body, values, ruled_out | _ruled_out(condition, holds=True))
                second = self.category(orelse, values, ruled_out | _ruled_out(condition, holds=False))
                return self._node(at, "if", own, condition, first, second)
            case ast.Constant(value) if value is not None:
                return self._node(at, "constant", own, constants=[self._constant(at, own)])
            case ast.Call(ast.Name("cut"), arguments, []):
                cuts = [self._constant(each, Type(Kind.NUMBER)) for each in arguments[1:]]
                if not cuts or any(low >= high for low, high in pairwise(cuts)):
                    self._refuse(at, "cut takes a numeric value and ascending limits, such as cut(size, 20, 50)")
                if len(cuts) + 1 != len(values):
                    self._refuse(at, f"these limits make {len(cuts) + 1} groups, and there are {len(values)} values")
                return self._node(at, "cut", own, self._number(arguments[0]), constants=cuts)
        node = self._any(at)
        if node.type.kind is Kind.CATEGORY:
            possible = [each for each in node.type.values if (node.text, each) not in ruled_out]
            if others := [each for each in possible if each not in values]:
                self._refuse(at, f"it can be {others[0]!r}, which is not among the values of the derived column")
            return self._recoded(at, node, values)
        if node.type.kind is not Kind.MISSING and (node.type.kind is not Kind.CONDITION or len(values) != 2):
            self._refuse(at, "a column with values needs cut(), its values in if-else, or a condition and two values")
        if node.type.kind is Kind.CONDITION and values[0].lower() in _TRUE and values[1].lower() in _FALSE:
            self._refuse(at, f"the first of the values is for false, so {values[0]!r} must be the second; swap them")
        return self._node(at, "same", own, node)

    def _recoded(self, at: ast.expr, node: Node, values: tuple[str, ...]) -> Node:
        indices = [values.index(each) if each in values else len(values) for each in node.type.values]
        return self._node(at, "recode", Type(Kind.CATEGORY, values), node, constants=indices)

    def _any(self, at: ast.expr) -> Node:
        match at:
            case ast.Name():
                return self._column(at)
            case ast.Constant(None):
                return self._node(at, "constant", Kind.MISSING, constants=[math.nan])
            case ast.Constant(str()):
                self._refuse(at, "a text must be compared with a category or a date, or be among the column's `values`")
            case ast.Constant():
                return self._node(at, "constant", Kind.NUMBER, constants=[self._constant(at, Type(Kind.NUMBER))])
            case ast.UnaryOp(ast.USub() | ast.UAdd() as sign, operand):
                return self._node(
                    at, "negative" if isinstance(sign, ast.USub) else "same", Kind.NUMBER, self._number(operand)
                )
            case ast.UnaryOp(ast.Not(), operand):
                return self._node(at, "not", Kind.CONDITION, self._condition(operand))
            case ast.BoolOp(operator, parts):
                name = "and" if isinstance(operator, ast.And) else "or"
                return self._node(at, name, Kind.CONDITION, *map(self._condition, parts))
            case ast.BinOp(left, operator, right) if type(operator) in _ARITHMETIC:
                return self._arithmetic(at, _ARITHMETIC[type(operator)], left, right)
            case ast.Compare(left, operators, others):
                pairs = zip(operators, pairwise([left, *others]), strict=True)
                links = [self._comparison(at, operator, *pair) for operator, pair in pairs]
                return links[0] if len(links) == 1 else self._node(at, "and", Kind.CONDITION, *links)
            case ast.IfExp(test, body, orelse):
                kind, branches = self._alike([body, orelse])
                return self._node(at, "if", kind, self._condition(test), *branches)
            case ast.Call(ast.Name(name), arguments, []):
                return self._call(at, name, arguments)
        raise ExpressionError(self._text, self._span(at).start, _ADVICE.get(type(getattr(at, "op", at)), _ALLOWED))

    def _column(self, at: ast.expr) -> Node:
        if (name := self.source(at).removeprefix("`").removesuffix("`")) not in self._columns:
            folded = {each.casefold(): each for each in self._columns}
            meant = [folded[each] for each in difflib.get_close_matches(name.casefold(), folded, n=1)]
            advice = "declare it in table.columns or earlier in derived, or put a category's value in quotes"
            if meant:
                advice = f"did you mean {meant[0] if meant[0].isidentifier() else f'`{meant[0]}`'}?"
            self._refuse(at, f"there is no column {name!r}; {advice}")
        return Node("column", self._columns[name], name)

    def _constant(self, at: ast.expr, like: Type) -> float:
        """A literal as a value of this type."""
        negative = isinstance(at, ast.UnaryOp) and isinstance(at.op, ast.USub)
        literal = at.operand if isinstance(at, ast.UnaryOp) and negative else at
        if not isinstance(literal, ast.Constant):
            self._refuse(at, "a constant is needed here")
        if (value := literal.value) is None:
            self._refuse(at, "write missing(COLUMN) to test for a missing value")
        if like.kind is Kind.CATEGORY:
            if (text := value if isinstance(value, str) and not negative else self.source(at)) not in like.values:
                self._refuse(at, f"{text!r} is none of the values {listed(map(repr, like.values), 10)}")
            return like.values.index(text)
        if like.kind is Kind.DATE:
            try:
                return day_of(datetime.date.fromisoformat(value if isinstance(value, str) and not negative else ""))
            except ValueError:
                self._refuse(at, "a date is needed, in quotes, such as '2020-12-31'")
        if not isinstance(value, int | float) or not abs(value) < 1e300:
            self._refuse(at, "a finite number is needed, without quotes")
        return -float(value) if negative else float(value)

    def _alike(self, parts: Sequence[ast.expr]) -> tuple[Kind, list[Node]]:
        """Parts that must all be numbers, or all be dates. Among dates, a text is a date."""
        allowed = (Kind.NUMBER, Kind.CONDITION, Kind.DATE, Kind.MISSING)
        nodes = {each: self.typed(each, *allowed) for each in parts if not _is_text(each)}
        kinds = {node.type.kind for node in nodes.values()} - {Kind.MISSING}
        if Kind.DATE in kinds:
            for each in parts:
                if each not in nodes or nodes[each].type.kind not in (Kind.DATE, Kind.MISSING):
                    nodes[each] = self._literal(each, Type(Kind.DATE))
            return Kind.DATE, [nodes[each] for each in parts]
        found = [nodes.get(each) or self._any(each) for each in parts]
        return Kind.CONDITION if kinds == {Kind.CONDITION} else Kind.NUMBER, found

    def _literal(self, at: ast.expr, like: Type) -> Node:
        if like.kind is Kind.DATE and not _is_text(at):
            self._refuse(at, "a date is needed: a column of type Date, or a text such as '2020-12-31'")
        return self._node(at, "constant", like, constants=[self._constant(at, like)])

    def _arithmetic(self, at: ast.expr, operation: str, left: ast.expr, right: ast.expr) -> Node:
        if operation not in "+-":
            return self._node(at, operation, Kind.NUMBER, self._number(left), self._number(right))
        first, second = (
            self._literal(each, Type(Kind.DATE))
            if _is_text(each)
            else self.typed(each, Kind.NUMBER, Kind.CONDITION, Kind.DATE)
            for each in (left, right)
        )
        dates = (first.type.kind is Kind.DATE) + (second.type.kind is Kind.DATE) * (1 if operation == "+" else -1)
        if dates not in (0, 1):
            self._refuse(at, "a date can be subtracted from a date, or be moved by a number of days")
        return self._node(at, operation, Kind.DATE if dates else Kind.NUMBER, first, second)

    def _comparison(self, at: ast.expr, operator: ast.cmpop, left: ast.expr, right: ast.expr) -> Node:
        if isinstance(operator, ast.In | ast.NotIn):
            node = self._any(left)
            items = right.elts if isinstance(right, ast.Tuple | ast.List | ast.Set) else [right]
            found = self._node(at, "in", Kind.CONDITION, node, constants=[self._constant(i, node.type) for i in items])
            return found if isinstance(operator, ast.In) else self._node(at, "not", Kind.CONDITION, found)
        if (operation := _COMPARISONS.get(type(operator))) is None:
            self._refuse(at, _ADVICE[type(operator)])
        nodes = {each: self._any(each) for each in (left, right) if not _is_text(each)}
        # The type of a column decides what a constant means.
        like = next((each.type for each in nodes.values() if each.type.kind in (Kind.CATEGORY, Kind.DATE)), None)
        if like is not None and like.kind is Kind.CATEGORY and operation not in ("==", "!="):
            self._refuse(at, "the values of a category have no order; write COLUMN in ('a', 'b')")
        sides = []
        for each in (left, right):
            side = nodes.get(each)
            if side is None or side.type.kind is Kind.MISSING or (like is not None and side.type.kind != like.kind):
                side = self._literal(each, like or Type(Kind.NUMBER))
            elif like is not None and side.type != like:
                side = self._recoded(each, side, like.values)
            sides.append(side)
        return self._node(at, operation, Kind.CONDITION, *sides)

    def _call(self, at: ast.expr, name: str, arguments: Sequence[ast.expr]) -> Node:
        if name not in _FUNCTIONS:
            self._refuse(at, f"there is no such function; there are {', '.join(_FUNCTIONS)}")
        if name == "cut":
            self._refuse(at, "cut makes a category, so it must be the value of a derived column that has `values`")
        if name in ("min", "max"):
            if len(arguments) < 2:
                self._refuse(at, f"{name} takes two or more values of one row; no function looks at other rows")
            kind, nodes = self._alike(arguments)
            if fixed := [each for each, node in zip(arguments, nodes, strict=True) if not node.columns][1:]:
                self._refuse(fixed[0], f"{name} takes one constant; write numbers without commas, as in 1000.5")
            return self._node(at, name, kind, *nodes)
        if len(arguments) != 1:
            self._refuse(at, f"{name} takes one argument")
        if name == "missing":
            return self._node(at, name, Kind.CONDITION, self._any(arguments[0]))
        return self._node(at, name, Kind.NUMBER, self._number(arguments[0]))


def _ruled_out(condition: Node, *, holds: bool) -> _Values:
    """The values that a row cannot have if the condition holds, or if it does not."""
    operation, arguments = condition.operation, condition.arguments
    if operation == "not":
        return _ruled_out(arguments[0], holds=not holds)
    if operation in ("and", "or"):
        first, *others = (_ruled_out(each, holds=holds) for each in arguments)
        return first.union(*others) if holds == (operation == "and") else first.intersection(*others)
    columns = [each for each in arguments if each.operation != "constant"]
    if operation not in ("==", "!=", "in") or [each.operation for each in columns] != ["column"]:
        return frozenset()
    (column,) = columns
    named = {index for each in condition.walk() for index in each.constants}
    is_named = holds == (operation != "!=")
    return frozenset((column.text, value) for at, value in enumerate(column.type.values) if (at in named) != is_named)


def _is_text(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and isinstance(node.value, str)
