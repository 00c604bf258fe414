"""Access to arrays by their addresses, and an atomic counter, so that one compiled kernel can process any number of
models with any dtype."""

from typing import Any

from llvmlite import ir
from numba import njit, types
from numba.core import cgutils
from numba.extending import intrinsic

from metisfl.wire.layout import Buffer


@njit(cache=True)
def address_of(buffer: Buffer) -> int:
    """The address of a buffer, six times faster than with NumPy."""
    return buffer.ctypes.data


@intrinsic
def pointer(typing_context: Any, address: Any) -> Any:
    """Convert an int64 address to a pointer for `numba.carray`."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        return builder.inttoptr(arguments[0], context.get_value_type(types.voidptr))

    return types.voidptr(types.int64), generate


@intrinsic
def copy(typing_context: Any, target: Any, source: Any, nbytes: Any) -> Any:
    """Copy `nbytes` between two pointers whose ranges do not overlap."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        cgutils.raw_memcpy(builder, *arguments, itemsize=1)
        return context.get_dummy_value()

    return types.void(types.voidptr, types.voidptr, types.int64), generate


@intrinsic
def take(typing_context: Any, address: Any, step: Any) -> Any:
    """Atomically add `step` to the int64 at `address`. Returns the previous value."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        counter = builder.inttoptr(arguments[0], ir.IntType(64).as_pointer())
        return builder.atomic_rmw("add", counter, arguments[1], "monotonic")

    return types.int64(types.int64, types.int64), generate
