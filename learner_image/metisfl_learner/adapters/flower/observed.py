"""The mappings in which a Flower client gets its settings. They report what it reads."""

import sys
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Self

from flwr.app import ConfigRecord

from metisfl_learner.adapters.flower.settings import Setting, Settings

if TYPE_CHECKING:
    _Base = dict[str, Any]
else:
    _Base = object


class _Observed(_Base):
    """Reports each key that is read. Copying the mapping reads all keys.

    A default that nobody has chosen does not count as present, so the fallback in `config.get(key, 4)` wins over it.
    A default that the user may have chosen is present, and is reported as a default unless it equals the fallback.
    """

    _settings: Mapping[str, Setting] = MappingProxyType({})
    _on_read: Callable[[str, Setting], None]

    @classmethod
    def of(cls, settings: Mapping[str, Setting], on_read: Callable[[str, Setting], None]) -> Self:
        """Create the mapping. The constructor stays that of the base class, because `dataclasses.asdict` calls it."""
        observed = cls({name: setting.value for name, setting in settings.items()})
        observed._settings = settings
        observed._on_read = on_read
        return observed

    def __getitem__(self, name: str) -> Any:
        if not super().__contains__(name):
            error = KeyError(name)
            error.add_note(
                f"advice: the client reads the setting {name!r}, which it got from Flower's server or node. Add "
                f"`parameters: {{{name}: VALUE}}` to spec.learner or to the learner's group; at a site, use "
                f"-p {name}=VALUE"
            )
            raise error
        if name in self._settings:
            self._on_read(name, self._settings[name])
        return super().__getitem__(name)

    def __setitem__(self, name: str, value: Any) -> None:
        super().__setitem__(name, value)
        # What the client has stored itself is no longer one of the settings.
        self._settings = {key: each for key, each in self._settings.items() if key != name}

    def __contains__(self, name: Any) -> bool:
        setting = self._settings.get(name)
        if setting and setting.source == "default" and not setting.is_uncertain:
            self._on_read(name, Setting(None, "app"))  # The client's fallback is not known.
            return False
        return super().__contains__(name)

    def __iter__(self) -> Iterator[str]:
        # Unless this method is overridden, dict() copies a dictionary without calling __getitem__.
        return super().__iter__()

    def get(self, name: str, default: Any = None) -> Any:
        setting = self._settings.get(name)
        if setting and setting.is_uncertain and setting.has_value(default):
            self._on_read(name, Setting(setting.value, "app"))
            return setting.value
        return self[name] if name in self else default

    def items(self) -> Any:
        return dict(self).items()


class ObservedRecord(_Observed, ConfigRecord):
    """The `config` of a message."""

    def __reduce__(self) -> Any:
        return ConfigRecord, (dict(self),)

    def copy(self) -> Any:
        return ConfigRecord(dict(self))


class ObservedDict(_Observed, dict[str, Any]):
    """A `run_config` or a `node_config`."""

    def __reduce__(self) -> Any:
        return OrderedDict(self).__reduce__()


def observed_dict(values: Mapping[str, Setting], settings: Settings) -> dict[str, Any]:
    """Return a dictionary with the values, which reports to `settings`."""
    observed = ObservedDict.of(values, settings.note_read)
    if yaml := sys.modules.get("yaml"):
        yaml.SafeDumper.add_representer(ObservedDict, yaml.SafeDumper.represent_dict)
    if "omegaconf" in sys.modules:
        return dict(observed)  # OmegaConf.create refuses subclasses of dict, and would read all values.
    return observed
