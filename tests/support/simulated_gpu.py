"""A device `sim` for PyTorch's CPU build, which computes real values and is as strict as a GPU.

Importing this module registers the device, which cannot be undone. Tests therefore use the fixture `second_device`,
which calls a function in a process that has it:

    def loss_on(device): ...

    def test_loss(second_device):
        assert second_device(loss_on, "sim") == loss_on("cpu")

Its tensors are ordinary tensors in the host's memory: DLPack changes their device without a copy. Like CUDA, it refuses
`.numpy()`, tensors of two devices in one operation and generators of the CPU, and it has its own random numbers and
autocast. It has TF32 only within `with_tf32`. It does not show branches on "cuda", streams, cuDNN or limits of memory.
It uses private functions of PyTorch, so another version may need changes here.
"""

import ctypes
from collections import Counter
from contextlib import contextmanager

import torch
from torch.utils import dlpack
from torch.utils._pytree import tree_leaves, tree_map_only
from torch.utils.backend_registration import _setup_privateuseone_for_python_backend

NAME = "sim"
COUNTS = Counter()
"""`waits`: how often the host has read a value, which waits for a GPU. `to_device`, `to_host`: copied bytes."""

aten = torch.ops.aten
_DLPACK_CPU, _DLPACK_EXTENSION = 1, 12
_refused_dtypes = set()
_tf32_switches = {}
_CPU_KEY = torch._C.DispatchKeySet(torch._C.DispatchKey.CPU)
_generator = torch.Generator()
_pointer = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.py_object, ctypes.c_char_p)(
    ("PyCapsule_GetPointer", ctypes.pythonapi)
)


@contextmanager
def without_float64():
    """Like Apple's GPUs, the device then raises TypeError for tensors in float64."""
    _refused_dtypes.add(torch.float64)
    try:
        yield
    finally:
        _refused_dtypes.clear()


@contextmanager
def with_tf32():
    """Like CUDA, the device then rounds the inputs of products and convolutions if PyTorch's switches allow it."""
    backends = torch.backends
    for name in ("mm", "bmm", "addmm"):
        _tf32_switches[name] = lambda: backends.cuda.matmul.fp32_precision == "tf32"
    for name in ("convolution", "convolution_backward"):
        _tf32_switches[name] = lambda: backends.cudnn.enabled and backends.cudnn.conv.fp32_precision == "tf32"
    try:
        yield
    finally:
        _tf32_switches.clear()


def _as_tf32(tensor):
    """The nearest values with 10 bits of mantissa, instead of 23."""
    if tensor.dtype != torch.float32:
        return tensor
    return ((tensor.view(torch.int32) + (1 << 12)) & -(1 << 13)).view(torch.float32)


class _Backend:
    is_initialized = is_available = staticmethod(lambda: True)
    _is_in_bad_fork = staticmethod(lambda: False)
    current_device = staticmethod(lambda: 0)
    device_count = staticmethod(lambda: 1)
    manual_seed_all = staticmethod(_generator.manual_seed)
    get_rng_state = staticmethod(lambda device=None: _generator.get_state())
    set_rng_state = staticmethod(lambda state, device=None: _generator.set_state(state))
    get_amp_supported_dtype = staticmethod(lambda: [torch.float16, torch.bfloat16])


_setup_privateuseone_for_python_backend(NAME, _Backend())


def _labelled(tensor, kind):
    """The same memory on another device. In a DLTensor, the kind and index of the device follow the data pointer."""
    capsule = torch._C._to_dlpack(tensor.detach())
    (ctypes.c_int32 * 2).from_address(_pointer(capsule, b"dltensor") + 8)[:] = kind, 0
    return dlpack.from_dlpack(capsule)


def _host(tensor):
    return _labelled(tensor, _DLPACK_CPU) if tensor.device.type == NAME else tensor


def _device(tensor):
    if tensor.dtype in _refused_dtypes:
        raise TypeError(f"device {NAME} has no {tensor.dtype}")
    return _labelled(tensor, _DLPACK_EXTENSION)


def _run(op, *args, **kwargs):
    """Run an operation of the device with the CPU's kernel."""
    tensors = [each for each in tree_leaves((args, kwargs)) if isinstance(each, torch.Tensor)]
    checked = tensors[:1] if op.__name__.startswith(("index.", "index_put", "_index_put")) else tensors
    if any(each.device.type != NAME and each.ndim for each in checked):
        raise RuntimeError(f"Expected all tensors to be on the same device, but {op} got {NAME}:0 and cpu")
    if kwargs.get("generator") is not None:
        raise RuntimeError(f"Expected a '{NAME}' device type for generator but found 'cpu'")
    COUNTS["waits"] += op in (aten._local_scalar_dense.default, aten.nonzero.default, aten.equal.default)
    aliases = {id(each): _host(each) for each in tensors}
    args, kwargs = tree_map_only(torch.Tensor, lambda each: aliases[id(each)], (args, kwargs))
    if (is_allowed := _tf32_switches.get(op.overloadpacket.__name__)) and is_allowed():
        args = tree_map_only(torch.Tensor, _as_tf32, args)
    if kwargs.get("device") is not None:
        kwargs["device"] = "cpu"
    outs = [each.name for each in op._schema.arguments if each.is_out]
    given = {id(aliases[id(each)]): each for each in tensors}
    for name in outs:  # memory from DLPack cannot grow
        if isinstance(kwargs[name], torch.Tensor) and not kwargs[name].numel():
            original, kwargs[name] = given[id(kwargs[name])], torch.empty(0, dtype=kwargs[name].dtype)
            given[id(kwargs[name])] = original
    with _own_generator(op), torch.autocast("cpu", enabled=False):
        result = op(*args, **kwargs)

    def back(tensor):
        original = given.get(id(tensor))
        if original is None:
            return _device(tensor)
        return original if original.shape == tensor.shape else _become(original, _device(tensor))

    return tree_map_only(torch.Tensor, back, result)


@contextmanager
def _own_generator(op):
    if torch.Tag.nondeterministic_seeded not in op.tags:
        yield
        return
    of_host = torch.get_rng_state()
    torch.set_rng_state(_generator.get_state())
    try:
        yield
    finally:
        _generator.set_state(torch.get_rng_state())
        torch.set_rng_state(of_host)


def _become(tensor, other):
    tensor.data = other
    return tensor


def _copy(source, target, non_blocking=False):
    if source.device.type != target.device.type:
        COUNTS["to_device" if target.device.type == NAME else "to_host"] += source.nbytes
    _host(target).copy_(_host(source))
    return target


def _resize(tensor, size, memory_format=None):
    return tensor if list(tensor.shape) == list(size) else _become(tensor, tensor.new_empty(size))


_kernels, _fallback = torch.library.Library("aten", "IMPL"), torch.library.Library("_", "IMPL")
_fallback.fallback(_run, "PrivateUse1")
_kernels.impl("_copy_from", _copy, "PrivateUse1")
_kernels.impl("resize_", _resize, "PrivateUse1")
for _key in ("PrivateUse1", "AutogradPrivateUse1"):  # so that module.to() keeps its Parameter objects, as with CUDA
    _kernels.impl("_has_compatible_shallow_copy_type", lambda one, other: True, _key)
_VIEWS = (aten.as_strided.default, aten.view.default, aten._reshape_alias.default, aten.unfold.default)
for _op in (*_VIEWS, aten.set_.source_Storage, aten.set_.source_Storage_storage_offset):
    _kernels.impl(_op, lambda *args, op=_op: op.redispatch(_CPU_KEY, *args), "PrivateUse1")
# Operations that fail with "not resizable" in the fallback belong in this list.
for _name in ("convolution", "convolution_backward", "native_layer_norm", "native_group_norm", "mse_loss"):
    _op = getattr(aten, _name).default
    _kernels.impl(_op, lambda *args, op=_op: _run(op, *args), "PrivateUse1")


def _cast(op, narrow):
    def kernel(*args, **kwargs):
        dtype = torch.get_autocast_dtype(NAME) if narrow else torch.float32

        def convert(each):
            return each.to(dtype) if each.is_floating_point() and each.dtype != torch.float64 else each

        args, kwargs = tree_map_only(torch.Tensor, convert, (args, kwargs))
        with torch._C._ExcludeDispatchKeyGuard(torch._C.DispatchKeySet(torch._C.DispatchKey.AutocastPrivateUse1)):
            return op(*args, **kwargs)

    _kernels.impl(op, kernel, "AutocastPrivateUse1")


_fallback.fallback(torch.library.fallthrough_kernel, "AutocastPrivateUse1")
for _name in ("linear", "conv2d", "matmul", "addmm", "bmm", "scaled_dot_product_attention"):
    _cast(getattr(aten, _name).default, narrow=True)
for _name in ("cross_entropy_loss", "mse_loss", "binary_cross_entropy_with_logits", "layer_norm", "group_norm"):
    _cast(getattr(aten, _name).default, narrow=False)
