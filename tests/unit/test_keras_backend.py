"""The extra keras has no backend, so messages say what to add."""

import pytest

from metisfl.user_code.entrypoints import explain
from metisfl_learner.user_code.loading import EntrypointError, load_class


@pytest.mark.parametrize(("module", "advised"), [("tensorflow", True), ("tensorflow.python", True), ("other", False)])
def test_a_missing_tensorflow_is_explained(tmp_path, monkeypatch, module, advised):
    (tmp_path / "without_backend.py").write_text(f"raise ModuleNotFoundError(name={module!r})")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(EntrypointError) as raised:
        load_class("without_backend:Mine")
    assert ("pip install tensorflow" in str(raised.value)) == advised
    assert ("KERAS_BACKEND" in explain(ModuleNotFoundError(name=module))) == advised
