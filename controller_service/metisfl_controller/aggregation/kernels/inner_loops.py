"""Inner loops that are compiled separately for each kind of elements, and called by address.

So a controller only compiles the loops that its models need, and each only once, however many kernels call it. In an
outer loop over blocks of thousands of elements, the cost of a call by address is negligible.
"""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any

from llvmlite import ir
from numba import cfunc, types
from numba.extending import intrinsic, overload


class InnerLoop:
    """`function` for constant kinds, with numbers as arguments. It returns an int64.

    Numba caches the compiled code like that of other kernels. It distinguishes loops of the same function by the
    numbers that the function refers to, so the function must not use anything else from its enclosing scope.
    """

    def __init__(self, signature: Any, function: Callable[..., Any]) -> None:
        self._signature = signature
        self._function = function

    @cached_property
    def address(self) -> int:
        """Address of the compiled loop. Compiles it, or loads it from the cache."""
        address: int = self._compiled.address
        return address

    @cached_property
    def _compiled(self) -> Any:
        return cfunc(self._signature, cache=True)(self._function)

    def compile(self) -> None:
        _ = self.address


def signature(*arguments: Any) -> Any:
    """The signature of an inner loop."""
    return types.int64(*arguments)


@intrinsic
def call(typing_context: Any, address: Any, arguments: Any) -> Any:
    """Call the inner loop at an int64 address with a tuple of numbers. Returns its result."""

    def generate(context: Any, builder: Any, signature: Any, values: Any) -> Any:
        address, arguments = values
        numbers = [builder.extract_value(arguments, k) for k in range(signature.args[1].count)]
        function = ir.FunctionType(ir.IntType(64), [number.type for number in numbers])
        return builder.call(builder.inttoptr(address, function.as_pointer()), numbers)

    return types.int64(types.int64, arguments), generate


def by_kind(functions: Mapping[int, Callable[..., Any]]) -> Callable[..., Any]:
    """A function for kernels that calls one of `functions`, depending on its first argument, which must be constant.
    Only that one is compiled."""

    def chosen(kind: int, *arguments: Any) -> Any:
        raise NotImplementedError("for compiled code only")

    @overload(chosen, prefer_literal=True, jit_options={"nogil": True})
    def _(kind: Any, *arguments: Any) -> Any:
        if not isinstance(kind, types.IntegerLiteral):
            return None
        function = functions[kind.literal_value]

        def call_it(kind: Any, *arguments: Any) -> Any:
            return function(*arguments)

        return call_it

    return chosen
