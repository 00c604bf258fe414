"""The result of a real run gives the answers on which it was scored."""

import json
import shutil
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from PIL import Image

from metisfl_learner.tables import read_inputs
from tests.support import commands, kept_script

RECORDING = """
class MyLearner(MyLearner):
    def __init__(self, context):
        import numpy
        super().__init__(context)
        _, test = self.example_sets()
        numpy.save("held-out.npy", %s)
"""


def metisfl(folder: Path, words: str) -> str:
    done = commands.run(words.split(), folder)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout if "--json" in words else done.stdout + done.stderr


def train(folder: Path, data: str, recorded: str) -> str:
    metisfl(folder, f"new project --data {data}")
    with (folder / "project/learner.py").open("a") as code:
        code.write(RECORDING % recorded)
    return metisfl(folder, "run project --output run --set learnerGroups.0.replicas=1 --set termination.maxRounds=3")


def assert_reproduced(folder: Path, data: str, names: set[str]) -> None:
    metisfl(folder, "export ./run -o run.tar")
    shutil.rmtree(folder / "project")
    scores = json.loads(metisfl(folder, f"evaluate run.tar {data} --json"))
    measured = {name.removeprefix("log_"): value for name, value in scores["metrics"].items()}
    for name in names:
        assert measured[name] == pytest.approx(scores["heldOut"][name], rel=0.005 if name == "auc" else 1e-4), name


def write_table(folder: Path, *, has_classes: bool) -> pd.DataFrame:
    a, b, noise = np.random.default_rng(0).normal(size=(3, 600))
    frame = pd.DataFrame({"a": a, "b": b, "y": (a + b > noise).astype(int) if has_classes else a + b + noise})
    frame.to_csv(folder / "rows.csv", index=False)
    return frame


@pytest.mark.parametrize(
    "command", ["python tools/train.py", pytest.param("python -m tools.train", marks=pytest.mark.slow)]
)
def test_a_script_keeps_its_code_and_settings(tmp_path: Path, command: str) -> None:
    project = kept_script.write(tmp_path / "project", command)
    assert "copy" not in metisfl(tmp_path, "run project --output run")
    assert kept_script.predict_after_edits(project, tmp_path / "run") == kept_script.ANSWER


@pytest.mark.slow
@pytest.mark.parametrize("has_classes", [True, False])
def test_the_held_out_rows_give_the_metrics_of_the_table_template(tmp_path: Path, has_classes: bool) -> None:
    frame = write_table(tmp_path, has_classes=has_classes)
    assert "CodeDiffers" not in train(tmp_path, "rows.csv --target y", "test[0].numpy()")
    is_held_out = np.isin(read_inputs(tmp_path / "run", frame)[:, 0], np.load(tmp_path / "held-out.npy")[:, 0])
    frame[is_held_out].to_csv(tmp_path / "test.csv", index=False)
    assert_reproduced(tmp_path, "test.csv", {"loss", "accuracy", "auc"} if has_classes else {"rmse", "r2"})


@pytest.mark.slow
def test_a_run_stops_if_only_the_constructor_transforms_the_inputs(tmp_path: Path) -> None:
    write_table(tmp_path, has_classes=True)
    with pytest.raises(AssertionError, match="PredictorDiffers: `metisfl predict` will not reproduce"):
        train(tmp_path, "rows.csv --target y", "test[0].tanh_().numpy()")
    options = "--set learnerGroups.0.replicas=1 --set termination.maxRounds=3 --set accept=[PredictorDiffers]"
    assert "PredictorDiffers" in metisfl(tmp_path, f"run project --output run --resume {options}")


@pytest.mark.slow
def test_the_held_out_images_give_the_metrics_of_the_image_template(tmp_path: Path) -> None:
    for number, pixels in enumerate(np.random.default_rng(0).integers(200, size=(80, 8, 8, 3), dtype=np.uint8)):
        file = tmp_path / "images" / ["dark", "light"][number % 2] / f"{number}.png"
        file.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(pixels + 20 * (number % 2)).save(file)
    assert "CodeDiffers" not in train(tmp_path, "images", "[file.name for file in test.files]")
    held_out = np.load(tmp_path / "held-out.npy")
    for file in list(tmp_path.glob("images/*/*.png")):
        if file.name not in held_out:
            file.unlink()
    assert_reproduced(tmp_path, "images", {"loss", "accuracy"})
