"""The local commands of each example work with exactly the extras that its README installs."""

import re
import shutil
import subprocess
import zlib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.timeout(1200)

_LOCAL = re.compile(r"^    ((?:\w+=\w+ )?(?:cd|python|metisfl (?!submit)).*)", re.MULTILINE)


def recipes(page):
    """The extras of each `pip install`, and the commands after it that need no cluster."""
    _, *parts = re.split(r"pip install .*'\.\[(.+)\]'", page.read_text())
    return [(extras, tuple(_LOCAL.findall(text))) for extras, text in zip(parts[::2], parts[1::2], strict=True)]


RECIPES = sorted((*recipe, page.parent.name) for page in ROOT.glob("examples/*/README.md") for recipe in recipes(page))


def shortened(commands):
    """A script with only the first `metisfl run`, and with one round. A site joins while that run waits for it."""
    repeated = [command for command in commands if "metisfl run" in command][1:]
    script = "\n".join(command for command in commands if command not in repeated)
    script = re.sub(r"metisfl (run|simulate|sweep) .*", r"\g<0> --set termination.maxRounds=1", script)
    return re.sub(
        r"\n(metisfl join (\S+).*)", r" &\nuntil [ -e \2 ]; do kill -0 $!; sleep 0.2; done\n\1\nwait $!", script
    )


def shell(script, folder, variables):
    script = f"trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{script}"
    done = subprocess.run(
        ["bash", "-exc", script], cwd=folder, env=variables, capture_output=True, text=True, timeout=600
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_every_example_is_in_the_index_and_names_its_extras():
    folders = {folder.name for folder in (ROOT / "examples").iterdir() if folder.is_dir()}
    assert set(re.findall(r"\(([\w-]+)/README.md\)", (ROOT / "examples" / "README.md").read_text())) == folders
    assert folders - {name for *_, name in RECIPES} == {
        "monitoring",
        "monthly",
        "platforms",
    }  # These only have manifests.


def test_the_guide_for_users_of_flower_shows_the_commands_of_the_example():
    ((extras, commands),) = recipes(ROOT / "docs" / "start" / "migrating.md")
    of_example = tuple(command for command in commands if "examples/" in command)
    assert (extras, of_example, "frameworks") in RECIPES


@pytest.mark.parametrize(
    ("extras", "commands", "name"), RECIPES, ids=[f"{name}-{extras}" for extras, _, name in RECIPES]
)
def test_an_example_runs_with_its_extras(extras, commands, name, install, tmp_path):
    shutil.copytree(ROOT / "examples" / name, tmp_path / "examples" / name)
    variables = install(extras, requirements=next((ROOT / "examples" / name).glob("requirements.txt"), None))
    script = shortened(commands)
    success = r"^curves: .*\.svg$" if "metisfl sweep" in script else r"^complete "
    assert re.search(success, shell(script, tmp_path, variables), re.MULTILINE)


def test_the_reported_dice_is_monais_for_the_predicted_masks(install, tmp_path):
    example = ROOT / "examples" / "segmentation"
    shutil.copytree(example, tmp_path, dirs_exist_ok=True)
    variables = install("local,torch", requirements=example / "requirements.txt")
    script = "python generate.py; metisfl run . --output trained --set termination.maxRounds=6"
    reported = float(re.findall(r"^  dice +([\d.]+)", shell(script, tmp_path, variables), re.MULTILINE)[0])
    for file in (tmp_path / "data/train/images").iterdir():
        if zlib.crc32(file.name.encode()) % 5:
            file.unlink()
    shell("python predict.py trained data/train/images masks", tmp_path, variables)
    oracle = f"python '{Path(__file__).with_name('segmentation_oracle.py')}' masks data/train/labels"
    assert reported == pytest.approx(float(shell(oracle, tmp_path, variables)), abs=1e-4)
    assert reported > 0.7


def test_a_label_map_with_another_geometry_than_its_scan_is_refused(install, tmp_path):
    example = ROOT / "examples" / "segmentation"
    variables = install("local,torch", requirements=example / "requirements.txt")
    script = f"PYTHONPATH='{example}' python -B '{Path(__file__).with_name('segmentation_geometries.py')}'"
    answers = dict(line.split(": ", 1) for line in shell(script, tmp_path, variables).splitlines())
    assert answers["rounded"] == answers["channels"] == "accepted"
    for name in ("identity", "shifted", "stretched"):
        assert answers[name].startswith(f"{name}/labels/case.nii.gz has the affine")
    assert answers["cropped"].startswith("cropped/labels/case.nii.gz has the shape (32, 32, 20)")


@pytest.mark.parametrize("source", [(), (f"git+{ROOT.as_uri()}",)], ids=["wheel", "git"])
def test_a_new_project_runs_outside_a_checkout(source, install, tmp_path):
    variables = install("local,images,tables", *source)
    next_steps = shell("metisfl new mine", tmp_path, variables).partition("next:")[2]
    assert re.search(r"(9\d|100)% of 600 new points are right", shell(next_steps, tmp_path, variables))
    assert "mine: Complete" in shell("metisfl status trained", tmp_path / "mine", variables)
    advice = shell("metisfl new other --framework jax", tmp_path, variables)
    assert f"pip install 'metisfl-operator[jax] @ {'git+' if source else ''}file://" in advice
