"""The minimum and the maximum of two floats in one instruction.

For `a if a < b else b`, stored in the place of `a`, LLVM generates a masked store, which is five times slower.
"""

from typing import Any

from llvmlite import ir
from numba.extending import intrinsic


def _generator(name: str) -> Any:
    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        value = context.get_value_type(signature.return_type)
        function = builder.module.declare_intrinsic(f"llvm.{name}", [value], ir.FunctionType(value, [value, value]))
        return builder.call(function, arguments, fastmath=("nnan", "nsz"))

    return generate


@intrinsic
def smaller(typing_context: Any, a: Any, b: Any) -> Any:
    """For floats of the same dtype that are not NaN."""
    return a(a, a), _generator("minnum")


@intrinsic
def larger(typing_context: Any, a: Any, b: Any) -> Any:
    """For floats of the same dtype that are not NaN."""
    return a(a, a), _generator("maxnum")
