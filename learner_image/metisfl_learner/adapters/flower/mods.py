"""Refuses the mods that only work together with Flower's server."""

from collections.abc import Iterator
from inspect import getclosurevars, isfunction

from flwr.clientapp import ClientApp

MASKS = "set privacy.secureAggregation: {type: Masks}"
CLIPPING = "set privacy.differentialPrivacy with unit: Learner, which clips the updates and adds the noise"
_REPLACEMENTS = {
    "secagg_mod": MASKS,
    "secaggplus_mod": MASKS,
    "fixedclipping_mod": CLIPPING,
    "adaptiveclipping_mod": CLIPPING,
}


def check_mods(app: ClientApp) -> None:
    """Raise ValueError, with the replacements, if the app has mods that need Flower's server."""
    names = {getattr(mod, "__name__", "") for mod in _mods(app) if mod.__module__.startswith("flwr.")}
    problems = [
        f"the mod {name} needs Flower's server; remove it from the ClientApp, and {replacement}"
        for name, replacement in _REPLACEMENTS.items()
        if name in names
    ]
    if problems:
        raise ValueError(". Also, ".join(problems))


def _mods(app: ClientApp) -> Iterator[object]:
    """Yield the mods of the app and of its functions. Flower keeps the latter only in the closures that call them."""
    for function in (app._call, *app._registered_funcs.values()):
        while isfunction(function) and function.__module__.startswith("flwr."):
            variables = getclosurevars(function).nonlocals
            if "_mod" in variables:
                yield variables["_mod"]
            function = variables.get("_ffn")
