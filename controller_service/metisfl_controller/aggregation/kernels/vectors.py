"""Processes sixteen elements at a time with explicit LLVM vectors.

By default, LLVM vectorises the inner loop over models with four elements, and waits for each addition before the next.
Sixteen elements are four independent chains with AVX2, and two with AVX-512, which makes the arithmetic faster than the
memory.
"""

from collections.abc import Callable
from typing import Any

from llvmlite import ir
from numba import types
from numba.core import cgutils
from numba.extending import intrinsic

WIDTH = 16

AHEAD = 512
"""How many elements ahead of the current ones each model is prefetched. The processor's own prefetcher would pause
while other models are added, and while results are written."""

_DOUBLES = ir.VectorType(ir.DoubleType(), WIDTH)
_SINGLES = ir.VectorType(ir.FloatType(), WIDTH)
_HALVES = ir.VectorType(ir.IntType(16), WIDTH)
_WORDS = ir.VectorType(ir.IntType(32), WIDTH)


def _adder(element: ir.VectorType, size: int, widen: Callable[[Any, Any], Any]) -> Any:
    """`add(sums, models, weights, offset)` for models whose elements have `size` bytes. Adds WIDTH elements of each to
    the same number of float64 sums, s = s + w·x, one model after the other.

    `sums` (int64) and `models` (tuple of int64) are addresses of first elements, and `weights` is a tuple of float64.
    The elements are at `offset` from there. The multiplication and the addition may be fused into one rounding.
    """

    @intrinsic
    def add(typing_context: Any, sums: Any, models: Any, weights: Any, offset: Any) -> Any:
        def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
            sums, models, weights, offset = arguments

            def at(address: Any, size: int, of: ir.VectorType) -> Any:
                start = builder.add(address, builder.mul(offset, ir.Constant(offset.type, size)))
                return builder.inttoptr(start, of.as_pointer())

            target = at(sums, 8, _DOUBLES)
            total = builder.load(target, align=8)
            for k in range(signature.args[1].count):
                source = at(builder.extract_value(models, k), size, element)
                _prefetch(builder, builder.gep(source, [ir.Constant(offset.type, AHEAD // WIDTH)]))
                elements = builder.load(source, align=size)
                weight = _repeated(builder, builder.extract_value(weights, k))
                product = builder.fmul(weight, widen(builder, elements), flags=("contract",))
                total = builder.fadd(total, product, flags=("contract",))
            builder.store(total, target, align=8)
            return context.get_dummy_value()

        return types.void(types.int64, models, weights, types.int64), generate

    return add


def _prefetch(builder: Any, address: Any) -> None:
    """Begin to read an address into the level-2 cache. It may lie beyond the end of a model."""
    word = ir.IntType(32)
    kind = ir.FunctionType(ir.VoidType(), [cgutils.voidptr_t, word, word, word])
    function = cgutils.get_or_insert_function(builder.module, kind, "llvm.prefetch.p0")
    for_reading, level_2, of_data = word(0), word(2), word(1)
    builder.call(function, [builder.bitcast(address, cgutils.voidptr_t), for_reading, level_2, of_data])


def _single_to_double(builder: Any, singles: Any) -> Any:
    return builder.fpext(singles, _DOUBLES)


def _brain_to_double(builder: Any, brains: Any) -> Any:
    bits = builder.shl(builder.zext(brains, _WORDS), ir.Constant(_WORDS, [16] * WIDTH))
    return builder.fpext(builder.bitcast(bits, _SINGLES), _DOUBLES)


add_singles = _adder(_SINGLES, 4, _single_to_double)
add_brains = _adder(_HALVES, 2, _brain_to_double)


@intrinsic
def add_paired(typing_context: Any, sums: Any, pairs: Any, scale: Any, weight: Any) -> Any:
    """Add WIDTH values of Int4 to float64 sums, s = s + weight · x. `sums` and `pairs` are addresses."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        sums, pairs, scale, weight = arguments
        target = builder.inttoptr(sums, _DOUBLES.as_pointer())
        values = builder.fpext(_paired(builder, pairs, scale), _DOUBLES)
        product = builder.fmul(_repeated(builder, weight), values, flags=("contract",))
        builder.store(builder.fadd(builder.load(target, align=8), product, flags=("contract",)), target, align=8)
        return context.get_dummy_value()

    return types.void(types.int64, types.int64, types.float32, types.float64), generate


@intrinsic
def read_paired(typing_context: Any, row: Any, i: Any, pairs: Any, scale: Any) -> Any:
    """Write WIDTH values of Int4 to a contiguous array of float32 or float64, from element `i` on. `pairs` is an
    address."""

    def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
        array, i, pairs, scale = arguments
        values = _paired(builder, pairs, scale)
        if row.dtype == types.float64:
            values = builder.fpext(values, _DOUBLES)
        first = builder.gep(context.make_array(row)(context, builder, array).data, [i])
        builder.store(values, builder.bitcast(first, values.type.as_pointer()), align=4)
        return context.get_dummy_value()

    return types.void(row, types.int64, types.int64, types.float32), generate


def _paired(builder: Any, pairs: Any, scale: Any) -> Any:
    """code · scale in float32, for the WIDTH codes at an address.

    Each lane gets the 32-bit word with its code, shifts the code to the top, and then down with its sign.
    """
    words = builder.load(builder.inttoptr(pairs, ir.VectorType(ir.IntType(32), WIDTH // 8).as_pointer()), align=1)
    lanes = builder.shuffle_vector(words, words, ir.Constant(_WORDS, [lane // 8 for lane in range(WIDTH)]))
    top = builder.shl(lanes, ir.Constant(_WORDS, [28 - 4 * (lane % 8) for lane in range(WIDTH)]))
    codes = builder.ashr(top, ir.Constant(_WORDS, [28] * WIDTH))
    return builder.fmul(builder.sitofp(codes, _SINGLES), _repeated(builder, scale))


def _repeated(builder: Any, value: Any) -> Any:
    nothing = ir.Constant(ir.VectorType(value.type, WIDTH), ir.Undefined)
    first = builder.insert_element(nothing, value, ir.IntType(32)(0))
    return builder.shuffle_vector(first, nothing, ir.Constant(ir.VectorType(ir.IntType(32), WIDTH), [0] * WIDTH))
