"""What programs can use of a release, in one form for commands, Python names, REST paths and fields of files.

Each function returns a `part` for each name. A later release may accept more, and must not require more.
"""

import click
import griffe

_ADAPTERS = ("numpy", "torch", "lightning", "transformers", "keras", "jax", "sklearn", "flower", "flower.rule")
MODULES = (
    "metisfl",
    "metisfl.extensions",
    "metisfl_learner",
    *(f"metisfl_learner.{name}" for name in ("partitioning", "pooling", "script", "tables")),
    *(f"metisfl_learner.adapters.{name}" for name in _ADAPTERS),
)
"""Those of docs/reference/python-api.md, and the one that a moved Flower app imports."""

_PACKAGES = ("metisfl", "metisfl_driver", "metisfl_learner", "metisfl_reader", "metisfl_simulation")
"""Those that define the names of MODULES."""

_RECEIVED = {
    "PrivateTraining": "metisfl_learner.private_training.PrivateTraining",
    "SimulationResult": "metisfl_simulation.python_api.SimulationResult",
    "Table": "metisfl_learner.tables.table.Table",
}
"""Users receive objects of these classes. The guides also use members without a docstring, such as `Table.train`."""


def part(accepts=(), requires=()):
    return {"accepts": sorted(accepts), "requires": sorted(requires)}


def breaks(before, now):
    """A line for each reason why a program that was written against `before` can fail with `now`."""
    found = [f"{name} is missing" for name in before if name not in now]
    for name in (name for name in before if name in now):
        old, new = before[name], now[name]
        found += [f"{name} no longer has {each}" for each in old["accepts"] if each not in new["accepts"]]
        found += [f"{name} now requires {each}" for each in new["requires"] if each not in old["requires"]]
    return found


def commands(command, name="metisfl"):
    accepts, requires = [], []
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for parameter in command.params:
        if parameter in arguments:
            words = [f"argument {arguments.index(parameter) + 1}"]
        else:
            value = "" if parameter.is_flag or parameter.count else " VALUE"
            words = [word + value for word in (*parameter.opts, *parameter.secondary_opts)]
        accepts += words
        accepts += [f"{word}={choice}" for word in words for choice in getattr(parameter.type, "choices", ())]
        accepts += [f"{word}, repeated" for word in words if parameter.multiple or parameter.nargs == -1]
        requires += words[:1] if parameter.required else []
    found, context = {name: part(accepts, requires)}, click.Context(command)
    for each in command.list_commands(context) if isinstance(command, click.Group) else ():
        found |= commands(command.get_command(context, each), f"{name} {each}")
    return found


def python_names(root, *, documented):
    """The source below `root` is only parsed, so no framework is needed. `documented`: only what the reference lists;
    otherwise, everything that the modules and their classes have."""
    packages = [file.parent for file in root.glob("*/metisfl*/__init__.py")]
    loader = griffe.GriffeLoader(search_paths=[package.parent for package in packages], allow_inspection=False)
    # A dataclass only inherits fields from packages that were loaded before its own, as they are in this order.
    for name in _PACKAGES:
        loader.load(name)
    # Users get these without an import that can be read from the source.
    elsewhere = _RECEIVED | {
        "metisfl.simulate": "metisfl_simulation.python_api.simulate",
        "SubmittedFederation": loader.modules_collection["metisfl.submit"].returns.canonical_path,
    }
    members = {name: loader.modules_collection[path] for name, path in elsewhere.items()}
    for module in (loader.modules_collection[path] for path in MODULES):
        public = [*map(str, module.exports or ())] or [
            name for name, each in module.members.items() if not each.is_alias
        ]
        members |= {f"{module.path}.{n}": each for n, each in module.members.items() if n in public or not documented}
    found = {}
    for name, member in _public(members):
        if member.is_function:
            found[name] = _signature(member)
        elif member.is_class:
            own = member.all_members
            found[name] = _signature(own["__init__"]) if "__init__" in own else part()
            has_fields = "dataclass" in member.labels or any("Enum" in str(base) for base in member.bases)
            for inner, each in _public(own):
                if not documented or name in _RECEIVED or each.docstring or (has_fields and each.is_attribute):
                    found[f"{name}.{inner}"] = _signature(each) if each.is_function else part()
    return found


def _public(members):
    for name, member in members.items():
        try:
            target = member.final_target if member.is_alias else member
        except griffe.AliasResolutionError:
            continue  # It comes from another library.
        if not name.rpartition(".")[2].startswith("_"):
            yield name, target


def _signature(function):
    kinds, accepts, requires = griffe.ParameterKind, [], []
    for place, each in enumerate(each for each in function.parameters if each.name not in ("self", "cls")):
        if each.name.startswith("_"):
            continue
        if each.kind in (kinds.var_positional, kinds.var_keyword):
            accepts.append(each.kind.value)
            continue
        accepts += [f"{each.name}="] if each.kind is not kinds.positional_only else []
        accepts += [f"{each.name} as argument {place + 1}"] if each.kind is not kinds.keyword_only else []
        requires += [each.name] if each.default is None else []
    return part(accepts, requires)


def rest_paths(openapi):
    """The requests with their parameters, and the keys of their answers."""
    found = {}
    for path, methods in openapi["paths"].items():
        for method, operation in methods.items():
            name, parameters = f"{method.upper()} {path}", operation.get("parameters", [])
            required = (each["name"] for each in parameters if each.get("required"))
            found[name] = part((each["name"] for each in parameters), required)
            answer = operation["responses"].get("200", {}).get("content", {}).get("application/json", {})
            keys = fields(answer.get("schema", {}), f"{name}: answer", openapi["components"]["schemas"])
            # An answer that always has a further key breaks no program.
            found |= {key: part(each["accepts"]) for key, each in keys.items()}
    return found


def fields(schema, name, definitions=None):
    """The fields of a JSON schema that is not recursive, with their types and their enumerated values."""
    definitions = definitions or schema.get("$defs", {})
    found, accepts, requires, forms = {}, set(), set(), [schema]
    while forms:
        form = forms.pop()
        forms += [*form.get("anyOf", ()), *form.get("oneOf", ()), *form.get("allOf", ())]
        forms += [definitions[form["$ref"].rpartition("/")[2]]] if "$ref" in form else []
        accepts |= {f"type {form['type']}"} if "type" in form else set()
        accepts |= {f"value {each}" for each in form.get("enum", [form["const"]] if "const" in form else [])}
        requires |= set(form.get("required", ()))
        patterned = next(iter(form.get("patternProperties", {}).values()), None)
        inner = {**form.get("properties", {}), "*": form.get("items") or patterned or form.get("additionalProperties")}
        for key, each in inner.items():
            found |= fields(each, f"{name}.{key}", definitions) if isinstance(each, dict) else {}
    return {name: part(accepts, requires)} | found


def federation_fields(definition):
    """`definition`: the CustomResourceDefinition."""
    return fields(definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"], "Federation")
